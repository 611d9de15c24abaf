#!/bin/bash
# Starts the server in the container image. It is also the program `nats-server` there.
set -eu

# As with the official Alpine image, the first argument may be a program, such as nats-server or sh.
if [ "${0##*/}" != nats-server ]; then
    case ${1--} in
        -*) ;;
        *) if command -v "$1" >/dev/null; then exec "$@"; fi ;;
    esac
fi

# Without capabilities, root can neither open a store of user 65534 nor become that user by itself.
setpriv=/usr/local/lib/gnatsd/setpriv
switch="--reuid=65534 --regid=65534 --keep-groups"
find_store() {
    findmnt --list --noheadings --output TARGET | grep -Ev '^/($|(dev|proc|sys)(/|$))' | while read -r volume; do
        $setpriv $switch find "$volume" -xdev -maxdepth 5 -name streams-gnatsd -user 65534 -print -quit || true
    done
}
if [ "${GNATSD_USER-}" = 65534 ] && [ -x $setpriv ] && ! setpriv $switch true 2>/dev/null &&
    [ -n "$(find_store 2>/dev/null)" ]; then
    exec $setpriv $switch bash -c 'exec -a nats-server gnatsd "$@"' gnatsd "$@"
fi
# With this name, `pidof` finds both nats-server and gnatsd.
exec -a nats-server gnatsd "$@"

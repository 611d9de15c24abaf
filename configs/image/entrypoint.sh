#!/bin/sh
# Starts the server in the container image. It is also the program `nats-server` there.
set -eu

# Without store_dir, the official image stores in /tmp/nats. The image lacks that folder, so it is a volume if it exists.
own=/var/lib/gnatsd
if [ "${STATE_DIRECTORY-}" = $own ] && [ -d /tmp/nats ] &&
    [ ! -e $own/streams-gnatsd ] && [ ! -e $own/jetstream ]; then
    export STATE_DIRECTORY=/tmp/nats
fi

# As with the official Alpine image, the first argument may be a program, such as nats-server or sh.
if [ "${0##*/}" != nats-server ]; then
    case ${1--} in
        -*) ;;
        *) if command -v "$1" >/dev/null; then exec "$@"; fi ;;
    esac
fi
exec gnatsd "$@"

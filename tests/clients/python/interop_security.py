"""Usage: scripts/interop_security.py SERVER CERTS [ARGUMENT...] -- tests all login methods; see scripts/interop.

CERTS is a folder that scripts/certs has created.
"""
import asyncio
import logging
import os
import ssl
import sys
import tempfile

import nats
import nkeys
from nats.errors import NoServersError
from server_process import Server

# bcrypt hash of `s3cret` with cost 4.
HASH = "$2b$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG"

VIOLATION = "nats: 'Authorization Violation'"


async def use(client):
    """Tests a subscription, a message and a request."""
    sub = await client.subscribe("use.*")
    await client.publish("use.it", b"hello")
    assert (await sub.next_msg(5)).data == b"hello"

    async def answer(msg):
        await msg.respond(b"answer")

    await client.subscribe("use.a.service", cb=answer)
    assert (await client.request("use.a.service", b"", timeout=5)).data == b"answer"
    await client.drain()


class Logins:
    """Checks of accepted and refused logins at a running server."""

    def __init__(self, url):
        self.url = url
        self.count = 0

    async def let_in(self, **options):
        """Checks that a login is accepted."""
        await use(await nats.connect(self.url, allow_reconnect=False, **options))
        self.count += 1

    async def refused(self, *texts, **options):
        """Checks that a login is refused with an error that contains one of these texts."""
        errors = []

        async def note(error):
            errors.append(f"{type(error).__name__} {error}")

        try:
            client = await nats.connect(self.url, allow_reconnect=False, max_reconnect_attempts=0, connect_timeout=5,
                                        error_cb=note, **options)
        except NoServersError:
            pass  # The callback has received the reason.
        except Exception as error:
            errors.append(f"{type(error).__name__} {error}")
        else:
            await client.close()
            raise AssertionError(f"let in with {options}")
        assert any(text.lower() in error.lower() for text in texts for error in errors), (texts, errors)
        self.count += 1


def tls(certs, ca="ca", name=None):
    """Returns a TLS context that trusts an authority and can present a client certificate."""
    context = ssl.create_default_context(cafile=os.path.join(certs, ca + ".pem"))
    if name:
        context.load_cert_chain(os.path.join(certs, name + "-cert.pem"), os.path.join(certs, name + "-key.pem"))
    return context


async def by_password(logins):
    """Tests a single user with a password."""
    await logins.let_in(user="derek", password="porkchop")
    await logins.refused(VIOLATION, user="derek", password="wrong")
    await logins.refused(VIOLATION, user="nobody", password="porkchop")
    await logins.refused(VIOLATION, token="porkchop")
    await logins.refused(VIOLATION)


async def by_hash(logins):
    """Tests a list of users, one of them with a hashed password."""
    await logins.let_in(user="h", password="s3cret")
    await logins.let_in(user="u", password="p")
    await logins.refused(VIOLATION, user="h", password=HASH)
    await logins.refused(VIOLATION, user="h", password="p")


async def by_token(logins):
    """Tests a token."""
    await logins.let_in(token="T0k3n")
    await logins.refused(VIOLATION, token="T0k3N")
    await logins.refused(VIOLATION, user="T0k3n", password="")


async def by_nkey(logins):
    """Tests a user with an nkey, and an unknown nkey."""
    await logins.let_in(nkeys_seed_str=SEED)
    await logins.refused(VIOLATION, nkeys_seed_str=OTHER_SEED)
    await logins.refused(VIOLATION, user="u", password="p")


async def over_tls(logins):
    """Tests TLS with a password."""
    await logins.let_in(tls=tls(CERTS), user="u", password="p")
    await logins.refused(VIOLATION, tls=tls(CERTS), user="u", password="x")
    await logins.refused("certificate verify failed", tls=tls(CERTS, "otherca"), user="u", password="p")


async def tls_first(logins):
    """Tests a TLS handshake before INFO."""
    await logins.let_in(tls=tls(CERTS), tls_handshake_first=True)


# Error texts if the server rejects a certificate. It may send an alert or only close the connection.
NO_CERTIFICATE = ("alert", "eof", "reset", "closed", "empty response", "unexpected", "pipe")


async def with_certificate(logins):
    """Tests TLS with a required client certificate."""
    await logins.let_in(tls=tls(CERTS, name="client"))
    await logins.refused(*NO_CERTIFICATE, tls=tls(CERTS))
    await logins.refused(*NO_CERTIFICATE, tls=tls(CERTS, name="stranger"))


async def by_certificate(logins):
    """Tests a login by client certificate."""
    await logins.let_in(tls=tls(CERTS, name="client"))
    await logins.refused(*NO_CERTIFICATE, tls=tls(CERTS, name="stranger"))


def new_seed():
    """Creates a user nkey. Returns its seed and its public key."""
    seed = nkeys.encode_seed(os.urandom(32), nkeys.PREFIX_BYTE_USER)
    pair = nkeys.from_seed(bytearray(seed))
    return seed.decode(), pair.public_key.decode()


CERTS = sys.argv[2] if len(sys.argv) > 2 else ""
SEED, PUBLIC = new_seed()
OTHER_SEED, _ = new_seed()
TLS = 'tls { cert_file: "%s/ecserver-cert.pem", key_file: "%s/ecserver-key.pem", ca_file: "%s/ca.pem", timeout: 5, %%s }\n' % (
    CERTS, CERTS, CERTS)
CASES = [
    (by_password, "authorization { user: derek, password: porkchop }"),
    (by_hash, 'authorization { users = [{user: h, password: "%s"}, {user: u, password: p}] }' % HASH),
    (by_token, "authorization { token: T0k3n }"),
    (by_nkey, "authorization { users = [{nkey: %s}] }" % PUBLIC),
    (over_tls, TLS % "" + "authorization { user: u, password: p }"),
    (tls_first, TLS % "handshake_first: true"),
    (with_certificate, TLS % "verify: true"),
    (by_certificate, TLS % "verify_and_map: true" + 'authorization { users = [{user: "alice@example.com"}] }'),
]


def main():
    # asyncio logs a warning each time a TLS connection ends.
    logging.getLogger("asyncio").setLevel(logging.ERROR)
    count = 0
    for case, conf in CASES:
        with tempfile.NamedTemporaryFile("w", suffix=".conf") as file:
            file.write(conf)
            file.flush()
            with Server([sys.argv[1], "-c", file.name, *sys.argv[3:]]) as server:
                logins = Logins(server.url)
                asyncio.run(asyncio.wait_for(case(logins), 60))
                count += logins.count
                server.terminate()
    print("interop: nats-py", nats.__version__ if hasattr(nats, "__version__") else "", *sys.argv[3:], count, "logins ok")


main()

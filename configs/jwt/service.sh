# Auth service for callout.conf, which admits the user ann. `nats reply` runs it for each login.
# It needs the seed in issuer.nk, and its public key in ISSUER.

encode() { basenc --base64url -w0 | tr -d =; }

# Prints a JWT for the client of this request. The argument has its further claims, in the language of jq.
sign() {
  header=$(printf '{"typ":"JWT","alg":"ed25519-nkey"}' | encode)
  claims=$(jq -c "{iss: env.ISSUER, sub: .user_nkey} + $1 | .nats.version=2" <<<"$request" | encode)
  printf %s "$header.$claims" >unsigned
  printf %s "$header.$claims.$(nats auth nkey sign unsigned issuer.nk)"
}

# The request is a JWT, whose second part has the claims.
request=$(cut -d. -f2 <<<"$NATS_REQUEST_BODY" | tr _- /+ | jq -R '@base64d|fromjson.nats')

# The JWT of the user names its account and its rights.
if jq -e '.connect_opts|[.user,.pass]==["ann","teapot"]' <<<"$request" >/dev/null; then
  export JWT=$(sign '{
    aud: "SHOP",
    nats: {type: "user", subs: -1, payload: -1, pub: {allow: ["orders.>"]}}
  }')
else
  export ERROR='wrong password'
fi

# The answer is a second JWT around the first one, or around the error.
sign '{
  aud: .server_id.id,
  nats: {type: "authorization_response", jwt: env.JWT, error: env.ERROR}
}'

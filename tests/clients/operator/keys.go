// Package operator makes credentials with Go's libraries, and starts servers that trust them.
// Functions that return no error panic if they fail.
package operator

import (
	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	. "gnatsd/clients/must"
)

// Key is the key pair of an operator, an account or a user.
type Key struct {
	nkeys.KeyPair
	Public string
}

// User has the credentials of a client.
type User struct {
	Key
	JWT string
}

// NewKey returns a random key.
func NewKey(kind nkeys.PrefixByte) Key {
	pair := Must(nkeys.CreatePair(kind))
	return Key{pair, Must(pair.PublicKey())}
}

// PublicKey returns the stored public key. The library would compute it again for each JWT.
func (k Key) PublicKey() (string, error) { return k.Public, nil }

// Issue returns the claims as a JWT that this key has signed.
func (k Key) Issue(claims jwt.Claims) string {
	return Must(claims.Encode(k))
}

// NewUser returns a user without restrictions in the account with this key.
func (k Key) NewUser() User {
	key := NewKey(nkeys.PrefixByteUser)
	return User{key, k.Issue(jwt.NewUserClaims(key.Public))}
}

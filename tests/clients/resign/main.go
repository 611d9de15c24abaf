// Command resign converts the JWTs of version 1 in the tests of the official clients to version 2.
//
//	resign FILE...
//
// gnatsd refuses version 1. Most tests lack the seeds of the issuers, so each operator and account
// gets a new key, which also replaces its public key and its seed in the files. Users keep their keys.
// For tests without a configuration, the program prints one that admits the converted users.
package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"regexp"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	. "gnatsd/clients/must"
	"gnatsd/clients/operator"
)

// oldToken matches a JWT with the header of version 1.
var oldToken = regexp.MustCompile(`eyJ0eXAiOiJqd3QiLCJhbGciOiJlZDI1NTE5In0\.[\w-]+\.[\w-]+`)

// issuerKey matches the public key or the seed of an operator or an account.
var issuerKey = regexp.MustCompile(`\b([OA][A-Z2-7]{55}|S[OA][A-Z2-7]{56})\b`)

// newKeys has the new keys of operators and accounts, by their old public keys.
type newKeys map[string]operator.Key

func main() {
	keys, texts := newKeys{}, map[string]string{}
	for _, path := range os.Args[1:] {
		texts[path] = oldToken.ReplaceAllStringFunc(string(Must(os.ReadFile(path))), keys.convertToken)
	}
	for path, text := range texts {
		Check(os.WriteFile(path, []byte(issuerKey.ReplaceAllStringFunc(text, keys.convertKey)), 0o600))
	}
	root := operator.NewKey(nkeys.PrefixByteOperator)
	fmt.Printf("operator: %q\nresolver: MEMORY\nresolver_preload {\n", root.Issue(jwt.NewOperatorClaims(root.Public)))
	for _, key := range keys {
		if nkeys.IsValidPublicAccountKey(key.Public) {
			fmt.Printf("%s: %q\n", key.Public, root.Issue(jwt.NewAccountClaims(key.Public)))
		}
	}
	fmt.Println("}")
}

// replace returns the new key for an old public key. It is the same in each run.
func (k newKeys) replace(old string) operator.Key {
	seed := sha256.Sum256([]byte(old))
	pair := Must(nkeys.FromRawSeed(nkeys.Prefix(old), seed[:]))
	k[old] = operator.Key{KeyPair: pair, Public: Must(pair.PublicKey())}
	return k[old]
}

// convertToken returns a JWT of version 2 with the claims of token and the new keys.
func (k newKeys) convertToken(token string) string {
	claims := Must(jwt.Decode(token))
	common := claims.Claims()
	if !nkeys.IsValidPublicUserKey(common.Subject) {
		common.Subject = k.replace(common.Subject).Public
	}
	return k.replace(common.Issuer).Issue(claims)
}

// convertKey returns the replacement of a public key or a seed, or text itself if there is none.
func (k newKeys) convertKey(text string) string {
	if key, found := k[text]; found {
		return key.Public
	}
	if old, err := nkeys.FromSeed([]byte(text)); err == nil {
		if key, found := k[Must(old.PublicKey())]; found {
			return string(Must(key.Seed()))
		}
	}
	return text
}

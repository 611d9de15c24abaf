// Verifies an auth callout request of gnatsd with Go's libraries, and prints their answer.
//
// If the request changes, the test in src/access/src/auth/tests/go_library.rs prints it. Then run, in tests/clients:
//
//	go run ./callout REQUEST >../../src/access/src/auth/tests/go_library.json
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// repeated stands in for random bytes, so that the keys are those in src/access/src/auth/fuzzing.rs.
func repeated(value byte) *bytes.Reader {
	return bytes.NewReader(bytes.Repeat([]byte{value}, 32))
}

func main() {
	issuer := must(nkeys.CreatePairWithRand(nkeys.PrefixByteAccount, repeated(1)))
	server := must(nkeys.CreateCurveKeysWithRand(repeated(4)))
	service := must(nkeys.CreateCurveKeysWithRand(repeated(5)))

	request := must(jwt.DecodeAuthorizationRequestClaims(os.Args[1]))
	results := jwt.CreateValidationResults()
	request.Validate(results)
	if results.IsBlocking(false) || request.ConnectOptions.Password != "pw" {
		log.Fatal("invalid request: ", results.Errors())
	}

	user := jwt.NewUserClaims(request.UserNkey)
	user.Name = request.ConnectOptions.Username
	user.Audience = "A"
	user.Expires = request.IssuedAt + 3600
	user.Subs = 5
	user.Pub.Allow.Add("a.>")
	user.Sub.Deny.Add("b q")
	user.Resp = &jwt.ResponsePermission{Expires: 3 * time.Second}
	user.Src.Add(request.ClientInformation.Host + "/32")
	user.Times = []jwt.TimeRange{{Start: "08:30:00", End: "09:30:00"}}
	user.Locale = "Europe/Berlin"
	user.AllowedConnectionTypes.Add(jwt.ConnectionTypeStandard)

	response := jwt.NewAuthorizationResponseClaims(request.UserNkey)
	response.Audience = request.Server.ID
	response.Jwt = must(user.Encode(issuer))
	answer := []byte(must(response.Encode(issuer)))

	fmt.Println(string(must(json.MarshalIndent(map[string][]byte{
		"sealed_request": must(server.SealWithRand([]byte(os.Args[1]), must(service.PublicKey()), repeated(7))),
		"answer":         answer,
		"sealed_answer":  must(service.Seal(answer, request.Server.XKey)),
	}, "", "  "))))
}

// Package must ends a test program at its first error. The panic shows the line, and runs the
// deferred calls that stop the servers.
package must

// Check panics if err is not nil.
func Check(err error) {
	if err != nil {
		panic(err)
	}
}

// Must returns value. It panics if err is not nil.
func Must[T any](value T, err error) T {
	Check(err)
	return value
}

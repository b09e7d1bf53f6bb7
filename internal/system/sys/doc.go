// Package sys has the system calls of the server that differ between Linux and macOS.
//
// Linux uses linux.go. macOS uses portable.go, which needs neither /proc nor a call that only Linux has, and darwin.go.
// The build tag "portable" selects portable.go on Linux too, so that tests can run it there.
//
// A portable function that has no equivalent returns ENOSYS, as an old kernel does, or does nothing if it is only a hint.
package sys

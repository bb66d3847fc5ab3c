// Package harness runs real clusters: server processes of the fairlane binary with their own data
// directories, on loopback, with fsync on. Tests start them, kill them with SIGKILL, freeze them
// with SIGSTOP, restart them and compare the digests of their states. The processes end with the
// test, and a panic or a data race in their logs fails it.
//
// Authentication is on unless Options.Keyless gives a reason. Each call sends the key of the least
// privileged role that may make it. Give other programs the Secret of their role.
//
// The binary is built once for each test process, with the test hooks (build tag failpoint), and
// with the race detector if the test process has it.
//
// The package sees what a user sees: the binary, its ports and the public API.
package harness

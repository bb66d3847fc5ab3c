// Package neterr classifies the errors of sockets. On Windows, they are Winsock's numbers, which
// constants such as syscall.ECONNRESET do not match.
package neterr

import (
	"errors"
	"slices"
	"syscall"
)

// No other system uses numbers this high.
const (
	wsaNetUnreachable  = 10051
	wsaConnAborted     = 10053
	wsaConnReset       = 10054
	wsaConnRefused     = 10061
	wsaHostUnreachable = 10065
)

// Refused reports whether nothing listens at the address.
func Refused(err error) bool { return is(err, syscall.ECONNREFUSED, wsaConnRefused) }

// Reset reports whether the peer has closed the connection abruptly, or before a write.
func Reset(err error) bool {
	return is(err, syscall.ECONNRESET, syscall.EPIPE, wsaConnReset, wsaConnAborted)
}

// Unreachable reports whether there is no route to the address.
func Unreachable(err error) bool {
	return is(err, syscall.EHOSTUNREACH, syscall.ENETUNREACH, wsaHostUnreachable, wsaNetUnreachable)
}

func is(err error, numbers ...syscall.Errno) bool {
	return slices.ContainsFunc(numbers, func(n syscall.Errno) bool { return errors.Is(err, n) })
}

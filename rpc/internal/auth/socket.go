package auth

import (
	"context"
	"net"
	"os/user"
	"strconv"

	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

// userOf the other side of a socket, as the system knows him.
func userOf(conn net.Conn) string {
	through, ok := conn.(*net.UnixConn)
	if !ok {
		return ""
	}
	raw, err := through.SyscallConn()
	if err != nil {
		return ""
	}
	id, known := uint32(0), false
	if err := raw.Control(func(fd uintptr) { id, known = peerID(int(fd)) }); err != nil || !known {
		return ""
	}
	number := strconv.FormatUint(uint64(id), 10)
	if who, err := user.LookupId(number); err == nil {
		return who.Username
	}
	return number
}

// SocketOrigin is RememberOrigin for the socket in the data directory, whose callers are admins.
func SocketOrigin(ctx context.Context, conn net.Conn) context.Context {
	caller := &access.Caller{Name: "socket:" + userOf(conn), Roles: access.Admin}
	return context.WithValue(ctx, originKey{}, &origin{socket: caller})
}

package auth

import "golang.org/x/sys/unix"

// peerID is the user who opened the other side of a socket.
func peerID(fd int) (id uint32, known bool) {
	who, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0, false
	}
	return who.Uid, true
}

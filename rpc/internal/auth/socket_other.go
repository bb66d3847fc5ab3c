//go:build !linux && !darwin

package auth

func peerID(int) (id uint32, known bool) { return 0, false }

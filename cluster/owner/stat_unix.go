//go:build unix

package owner

import (
	"io/fs"
	"syscall"
)

const noFollow = syscall.O_NOFOLLOW

func idsOf(info fs.FileInfo) (uid, gid int) {
	stat := info.Sys().(*syscall.Stat_t)
	return int(stat.Uid), int(stat.Gid)
}

func hasOtherNames(info fs.FileInfo) bool { return info.Sys().(*syscall.Stat_t).Nlink > 1 }

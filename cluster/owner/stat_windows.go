package owner

import "io/fs"

// Windows has no root, so no owner is ever changed.

const noFollow = 0

func idsOf(fs.FileInfo) (uid, gid int) { return 0, 0 }

func hasOtherNames(fs.FileInfo) bool { return false }

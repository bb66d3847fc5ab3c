package diskio

import (
	"crypto/rand"
	"os"

	"golang.org/x/sys/windows"
)

// CreateUnnamed creates a file that disappears when it is closed or the process dies. On Windows,
// it has a name until then, which starts with path.
func CreateUnnamed(path string) (*os.File, error) {
	return os.OpenFile(path+rand.Text(), os.O_RDWR|os.O_CREATE|os.O_EXCL|windows.O_FILE_FLAG_DELETE_ON_CLOSE, 0o600)
}

// OpenRemovable opens a file for reading. It can be deleted meanwhile, and stays readable.
func OpenRemovable(path string) (*os.File, error) {
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return nil, err
	}
	const shareAll = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	handle, err := windows.CreateFile(name, windows.GENERIC_READ, shareAll, nil, windows.OPEN_EXISTING, 0, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(handle), path), nil
}

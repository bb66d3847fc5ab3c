package repair

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/windows"
)

// namedLock is a kernel object that exists while a process has it open.
type namedLock windows.Handle

func (l namedLock) Close() error { return windows.Close(windows.Handle(l)) }

// tryLock is one attempt of lockDirectory. It returns errLocked if another process has the lock.
//
// Windows cannot lock a directory, and a lock file would be in the way of a repair, which moves every
// file. So the lock is an event, named after the directory's identity, which all of its paths share.
func tryLock(dir string) (io.Closer, error) {
	file, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var id windows.ByHandleFileInformation
	if err := windows.GetFileInformationByHandle(windows.Handle(file.Fd()), &id); err != nil {
		return nil, &os.PathError{Op: "stat", Path: dir, Err: err}
	}
	name := fmt.Sprintf(`Global\fairlane-data-%x-%x-%x`, id.VolumeSerialNumber, id.FileIndexHigh, id.FileIndexLow)
	switch event, err := windows.CreateEvent(nil, 0, 0, windows.StringToUTF16Ptr(name)); {
	case err == nil:
		return namedLock(event), nil
	case errors.Is(err, windows.ERROR_ALREADY_EXISTS):
		return nil, errors.Join(errLocked, windows.Close(event))
	case errors.Is(err, windows.ERROR_ACCESS_DENIED): // it is another user's
		return nil, errLocked
	default:
		return nil, os.NewSyscallError("CreateEvent", err)
	}
}

package shell

import (
	"crypto/rand"
	"errors"
	"io"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

const (
	pipeBytes = 64 << 10
	// An empty pipe is polled at growing intervals. A blocking read would also block Stdout.Sync,
	// because Windows serializes the calls on a handle.
	minPoll, maxPoll = time.Millisecond, 16 * time.Millisecond
)

var peekNamedPipe = windows.NewLazySystemDLL("kernel32.dll").NewProc("PeekNamedPipe")

// Pipe returns a pipe for a command's stdout, whose write end has a FileID. It is a named pipe,
// because an anonymous one has no identity on Windows.
func Pipe() (r, w *os.File, err error) {
	name := `\\.\pipe\fairlane-` + rand.Text()
	server, err := windows.CreateNamedPipe(windows.StringToUTF16Ptr(name), windows.PIPE_ACCESS_INBOUND|windows.FILE_FLAG_FIRST_PIPE_INSTANCE,
		windows.PIPE_TYPE_BYTE|windows.PIPE_REJECT_REMOTE_CLIENTS, 1, pipeBytes, pipeBytes, 0, nil)
	if err != nil {
		return nil, nil, os.NewSyscallError("CreateNamedPipe", err)
	}
	client, err := windows.CreateFile(windows.StringToUTF16Ptr(name), windows.GENERIC_WRITE|windows.FILE_READ_ATTRIBUTES, 0, nil, windows.OPEN_EXISTING, 0, 0)
	if err != nil {
		return nil, nil, errors.Join(os.NewSyscallError("CreateFile", err), windows.Close(server))
	}
	return os.NewFile(uintptr(server), name), os.NewFile(uintptr(client), name), nil
}

func fileID(file *os.File) string {
	var info struct { // FILE_NAME_INFO
		bytes uint32
		name  [windows.MAX_PATH]uint16
	}
	if windows.GetFileInformationByHandleEx(windows.Handle(file.Fd()), windows.FileNameInfo, (*byte)(unsafe.Pointer(&info)), uint32(unsafe.Sizeof(info))) != nil {
		return ""
	}
	return windows.UTF16ToString(info.name[:info.bytes/2])
}

// readAvailable reads from a pipe without waiting. It returns 0 and no error if the pipe is empty.
func readAvailable(fd uintptr, buffer []byte) (int, error) {
	var available uint32
	if ok, _, err := peekNamedPipe.Call(fd, 0, 0, 0, uintptr(unsafe.Pointer(&available)), 0); ok == 0 {
		if errors.Is(err, windows.ERROR_BROKEN_PIPE) {
			return 0, io.EOF
		}
		return 0, os.NewSyscallError("PeekNamedPipe", err)
	}
	if available == 0 {
		return 0, nil
	}
	return windows.Read(windows.Handle(fd), buffer[:min(int(available), len(buffer))])
}

// whenReadable calls read until it returns true, and waits between the calls. It fails once the pipe
// is closed.
func whenReadable(pipe syscall.RawConn, read func(fd uintptr) bool) error {
	for pause := minPoll; ; pause = min(2*pause, maxPoll) {
		var done bool
		if err := pipe.Control(func(fd uintptr) { done = read(fd) }); err != nil || done {
			return err
		}
		time.Sleep(pause)
	}
}

package shell

import (
	"unsafe"

	"golang.org/x/sys/windows"
)

var getProcessMemoryInfo = windows.NewLazySystemDLL("kernel32.dll").NewProc("K32GetProcessMemoryInfo")

// memoryCounters is PROCESS_MEMORY_COUNTERS.
type memoryCounters struct {
	size, _    uint32
	_          uintptr
	workingSet uintptr
	_          [4]uintptr
	committed  uintptr
	_          uintptr
}

// CheckMemory returns why Command.MemoryBytes cannot be enforced on this machine, or nil.
func CheckMemory() error { return getProcessMemoryInfo.Find() }

// newMeter counts the smaller of each process's resident memory, which includes mapped files, and
// its private memory, which includes pages that it never touched.
func newMeter(t *tree) meter {
	return func(uint64) (used uint64) {
		for _, pid := range t.members() {
			handle, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION, false, uint32(pid))
			if err != nil {
				continue // it has exited
			}
			counters := memoryCounters{size: uint32(unsafe.Sizeof(memoryCounters{}))}
			if ok, _, _ := getProcessMemoryInfo.Call(uintptr(handle), uintptr(unsafe.Pointer(&counters)), uintptr(counters.size)); ok != 0 {
				used += uint64(min(counters.workingSet, counters.committed))
			}
			_ = windows.Close(handle)
		}
		return used
	}
}

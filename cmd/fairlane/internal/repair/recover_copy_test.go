package repair

import "testing"

// A safety copy of offline recover is not corrupt data, and must not be deleted along with that.
func TestRecoveryCopyStays(t *testing.T) {
	r := &Repairer{Config: Config{Dir: t.TempDir()}}
	if !r.stays("before-recover-20260101T000000.000Z") {
		t.Error("a repair moves the copy aside")
	}
}

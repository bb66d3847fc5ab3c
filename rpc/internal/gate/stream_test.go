package gate

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// deadlines is a ResponseWriter that counts them.
type deadlines struct {
	*httptest.ResponseRecorder
	set int
}

func (d *deadlines) SetReadDeadline(time.Time) error  { d.set++; return nil }
func (d *deadlines) SetWriteDeadline(time.Time) error { d.set++; return nil }

// TestTimersOfAnEndedStream: one that fires as the handler returns leaves the connection alone. net/http's writer is nil then, and a timer's panic would end the
// process.
func TestTimersOfAnEndedStream(t *testing.T) {
	const path = "/fairlane.v1.WorkerService/Work"
	var body *messageBody
	var writer *messageWriter
	w := &deadlines{ResponseRecorder: httptest.NewRecorder()}
	methods := map[string]Method{path: {Streams: true, Sends: true, Waits: true}}
	g := &Gate{Methods: methods, WriteTime: time.Hour, Next: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, writer = r.Body.(*messageBody), w.(*messageWriter)
		body.control.endReading()
		writer.control.endWriting()
	})}
	request := httptest.NewRequest(http.MethodPost, path, http.NoBody)
	request.ProtoMajor = 2
	request.Header.Set("Content-Type", "application/connect+proto")
	g.ServeHTTP(w, request)
	if w.set != 2 {
		t.Errorf("%d deadlines while it runs", w.set)
	}
	body.control.endReading()
	writer.control.endWriting()
	if w.set != 2 {
		t.Errorf("%d deadlines after its end", w.set-2)
	}
}

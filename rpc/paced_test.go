package rpc

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/pace"
)

// unpaced says why each read that is not paced needs no pacing.
var unpaced = map[string]string{
	"Get": "one job", "Wait": "one job", "ListAttempts": "one job", "GetSettings": "one record", "WhoAmI": "one key",
	"Status": "counters", "ListNodes": "waits for other nodes", "ListLeaderChanges": "a short list", "ListKeyless": "a short list",
	"WaitLeader": "reads no state", "ReadIndex": "reads no state", "Introduce": "reads no state",
	"Digest": "a stored result", "ReadLog": "a bounded page, for operators",
}

func (c *call[Req, Resp]) isPaced() bool { return c.paced }

func TestEveryReadIsPaced(t *testing.T) {
	known := methods()
	for _, row := range api {
		c, isCall := row.route.(interface {
			procedure
			isPaced() bool
		})
		if !isCall || !known[c.path()].Get {
			continue
		}
		if name := string(c.described().Name()); c.isPaced() == (unpaced[name] != "") {
			t.Errorf("%s must be either paced or listed in unpaced", name)
		}
	}
}

// stalledWriter is a receiver that reads nothing for an hour.
type stalledWriter struct{ http.ResponseWriter }

func (stalledWriter) Write(data []byte) (int, error) {
	time.Sleep(time.Hour)
	return len(data), nil
}

func TestOnlyTheCallersOwnWorkDelaysAPacedRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{pacer: pace.New(2)}
		as := func(name string) context.Context { return access.With(t.Context(), &access.Caller{Name: name}) }
		waits := func(name string) time.Duration {
			synctest.Wait()
			began := time.Now()
			if err := s.paced(as(name), func(context.Context) {}); err != nil {
				t.Error(err)
			}
			return time.Since(began)
		}
		handler := s.pacedHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = s.paced(r.Context(), func(context.Context) {})
			time.Sleep(time.Millisecond) // encodes the response
			_, _ = w.Write(nil)
		}))
		go handler.ServeHTTP(stalledWriter{}, httptest.NewRequestWithContext(as("ana"), http.MethodGet, "/", nil))
		if other, own := waits("ben"), waits("ana"); other != 0 || own != time.Millisecond {
			t.Errorf("another caller waited for %v, and the same one for %v", other, own)
		}
		time.Sleep(time.Hour)
	})
}

func TestAnInterruptedReadReturnsNoResult(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	read := pacedRead(func(*server, context.Context, *v1.ListRequest) (*v1.ListResponse, error) {
		cancel()
		return &v1.ListResponse{}, nil
	})
	if resp, err := read(&server{pacer: pace.New(2)}, ctx, nil); resp != nil || !errors.Is(err, context.Canceled) {
		t.Errorf("%v, %v", resp, err)
	}
}

// With max_looked 1, a page reaches a team's older job only if no other job is scanned.
func TestListsOfARestrictedKeySkipOthers(t *testing.T) {
	w := newControlWorld(t)
	shop, ana := w.enqueue(w.shop, ""), w.enqueue(w.ana, "")
	w.enqueue(w.ben, "")
	w.enqueue(w.ben, "")
	w.finds(w.shop, `{"max_looked":1}`, shop)
	w.finds(w.shop, `{"max_looked":1,"filter":{"kind":"k"}}`, shop)
	w.finds(w.ana, `{"max_looked":1,"filter":{"kind":"k"}}`, ana)
	w.finds(w.admin, `{"max_looked":1,"filter":{"user":"ana"}}`, ana)
	w.finds(w.admin, `{"max_looked":1,"filter":{"queue":"shop_q"}}`, shop)
	if page := w.finds(w.shop, `{"max_looked":1,"filter":{"user":"ben"}}`); page.GetNextBeforeId() != 0 {
		t.Errorf("the page reveals a job of another user: %v", page)
	}
}

package fairlane

import (
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var (
	firstKey  = "flk_" + strings.Repeat("first", 8) + "abc"
	secondKey = "flk_" + strings.Repeat("second", 7) + "a"
)

// guarded lets the cluster take this key alone; to others it says why not.
func (w *world) guarded(valid *atomic.Value, refusal Reason) {
	w.faults(func(s seen) fault {
		if s.key != "Bearer "+valid.Load().(string) {
			return fault{refuse: refusal}
		}
		return fault{}
	})
}

// reopen gives the world a client that takes its key from the environment.
func (w *world) reopen(cfg Config) *lockedBuffer {
	w.t.Helper()
	log := &lockedBuffer{}
	cfg.HTTPClient, cfg.Logger = &http.Client{Transport: w.fake}, slog.New(slog.NewTextHandler(log, nil))
	if cfg.Endpoints == nil {
		cfg.Endpoints = []string{"n1:1", "n2:1"}
	}
	c, err := Open(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = c.Close() })
	c.streams.off.Store(w.single)
	w.client = c
	return log
}

// TestKeyOfTheEnvironment: a program that knows nothing of keys works with one in its environment, in its endpoint or in a file, and never logs it.
func TestKeyOfTheEnvironment(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(file, []byte("\uFEFF"+firstKey+"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, set := range map[string]func(*testing.T) Config{
		"variable": func(t *testing.T) Config { t.Setenv("FAIRLANE_API_KEY", firstKey); return Config{} },
		"file":     func(t *testing.T) Config { t.Setenv("FAIRLANE_API_KEY_FILE", file); return Config{} },
		"endpoint": func(*testing.T) Config { return Config{Endpoints: []string{"http://key:" + firstKey + "@n1:1"}} },
		"config": func(t *testing.T) Config {
			t.Setenv("FAIRLANE_API_KEY", secondKey)
			return Config{APIKey: firstKey}
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := set(t)
			inWorld(t, func(t *testing.T, w *world) {
				var valid atomic.Value
				valid.Store(firstKey)
				w.guarded(&valid, ErrNoKey)
				log := w.reopen(cfg)
				w.start("a:1", quick)
				id := w.enqueue("a")
				w.wantState(id, StateSucceeded)
				if text := log.String(); strings.Count(text, "is sent unencrypted") != 1 || strings.Contains(text, firstKey) {
					t.Error(text)
				}
			})
		})
	}
}

// TestKeyRefused: a worker whose key has ended stops with the reason, and asks no more. So do calls.
func TestKeyRefused(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var valid atomic.Value
		valid.Store(firstKey)
		w.guarded(&valid, ErrKeyEnded)
		log := w.reopen(Config{APIKey: firstKey})
		var ends endings
		stop := w.start("a:2", ends.untilEnd)
		w.enqueue("a")
		valid.Store(secondKey)
		advance(time.Minute)
		before := len(w.requests("Claim")) + len(w.requests("Heartbeat")) + len(w.requests("Register"))
		advance(time.Hour)
		if after := len(w.requests("Claim")) + len(w.requests("Heartbeat")) + len(w.requests("Register")); after != before {
			t.Errorf("%d calls after the end", after-before)
		}
		wantErr(t, stop(), ErrKeyEnded)
		if causes := ends.causes(); len(causes) != 1 || !errors.Is(causes[0], ErrClaimLost) {
			t.Errorf("the handler's context ended with %v", causes)
		}
		if strings.Count(log.String(), "rejected this session's API key") != 1 {
			t.Error(log.String())
		}
		_, err := w.client.Get(t.Context(), 1)
		wantErr(t, err, ErrKeyEnded)
	})
}

// TestKeyRotated: when the file has another key, a worker and all calls go on with it.
func TestKeyRotated(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	write := func(key string) {
		if err := os.WriteFile(file, []byte(key+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(firstKey)
	t.Setenv("FAIRLANE_API_KEY_FILE", file)
	inWorld(t, func(t *testing.T, w *world) {
		write(firstKey)
		var valid atomic.Value
		valid.Store(firstKey)
		w.guarded(&valid, ErrBadKey)
		w.reopen(Config{})
		w.start("a:2", quick)
		w.wantState(w.enqueue("a"), StateSucceeded)
		write(secondKey)
		valid.Store(secondKey)
		id := w.enqueue("a")
		advance(time.Minute)
		w.wantState(id, StateSucceeded)
	})
}

// TestAnotherKey: sessions belong to the key that opened them, so that another one in the file needs new ones.
func TestAnotherKey(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	write := func(key string) {
		if err := os.WriteFile(file, []byte(key), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	inWorld(t, func(t *testing.T, w *world) {
		write(firstKey)
		w.reopen(Config{APIKeyFile: file})
		w.start("a:2", quick)
		w.wantState(w.enqueue("a"), StateSucceeded)
		w.mu.Lock()
		former := w.last
		w.mu.Unlock()
		w.faults(func(s seen) fault {
			if s.session != 0 && s.session <= former && s.key == "Bearer "+secondKey {
				return fault{refuse: ErrNotYours}
			}
			return fault{}
		})
		write(secondKey)
		advance(2 * time.Minute)
		id := w.enqueue("a")
		advance(time.Minute)
		w.wantState(id, StateSucceeded)
	})
}

func TestRedactedResultIsAnError(t *testing.T) {
	_, err := ResultOf[string](&JobInfo{Id: 1, State: StateSucceeded, Redacted: true})
	if !errors.Is(err, ErrNotYours) {
		t.Errorf("got %v, want ErrNotYours", err)
	}
}

// TestTooManyCalls: a limit of calls is waited for, at the same node.
func TestTooManyCalls(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.faults(func(s seen) fault {
			if s.method == "Enqueue" && s.nth < 3 {
				return fault{refuse: ErrTooManyCalls, retry: 3 * time.Second}
			}
			return fault{}
		})
		began := time.Now()
		w.enqueue("a")
		all := w.requests("Enqueue")
		if waited := time.Since(began); len(all) != 3 || all[0].node != all[2].node || waited < 6*time.Second || waited > 8*time.Second {
			t.Errorf("%d calls in %v", len(all), waited)
		}
	})
}

// TestKeyErrors: what is no key is refused at once and never repeated.
func TestKeyErrors(t *testing.T) {
	for want, cfg := range map[string]Config{
		"expected one API key":   {APIKey: firstKey[:30]},
		"two different API keys": {APIKey: firstKey, Endpoints: []string{"key:" + secondKey + "@a"}},
		"proxy credentials":      {APIKey: firstKey, Endpoints: []string{"http://ana:" + secondKey[:20] + "@a"}},
		"port 0":                 {Endpoints: []string{secondKey + "@a:0"}},
	} {
		_, err := Open(cfg)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), firstKey[:20]) || strings.Contains(err.Error(), secondKey[:20]) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

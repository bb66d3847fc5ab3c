package fairlane

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	abcKey       = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
	abcReference = "\x00fls{\"sha256\":\"" + abcKey + "\",\"size\":3,\"type\":\"bytes\"}"
)

func echo(_ context.Context, job *RawJob) ([]byte, error) { return job.Payload, nil }

// TestStoredValues arrive equal, with and without a codec, and the cluster sees only references.
func TestStoredValues(t *testing.T) {
	for _, codec := range []Codec{nil, &backwards{}} {
		onStream(t, func(t *testing.T, w *world) {
			dir := t.TempDir()
			w.reopen(Config{Store: DirectoryStore(dir), Codec: codec})
			w.start("default:1", echo)
			text := strings.Repeat("abc", 1<<20)
			h, err := Define[string, string]("k").Enqueue(t.Context(), w.client, text)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := h.Wait(t.Context()); got != text || err != nil {
				t.Errorf("got %d bytes, %v", len(got), err)
			}
			if job, err := h.Get(t.Context()); job.GetJson() != `"`+text+`"` || string(job.GetResult()) != job.GetJson() || err != nil {
				t.Errorf("Get returned %d and %d bytes, %v", len(job.GetJson()), len(job.GetResult()), err)
			}
			if j := w.job(h.ID); !isReference(j.GetData()) || !isReference(j.Result) {
				t.Errorf("the cluster has %.20q and %.20q", j.GetData(), j.Result)
			}
			files, _ := filepath.Glob(filepath.Join(dir, "*"))
			if object, _ := os.ReadFile(files[0]); bytes.Contains(object, []byte("abc")) != (codec == nil) {
				t.Errorf("with the codec %v, the store has %.20q", codec, object)
			}
		})
	}
}

// TestReferenceFormat is that of docs/features/large-values.md. Bytes that look like a reference are
// not followed.
func TestReferenceFormat(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		ctx, task, plain, store := t.Context(), Define[Raw, Raw]("k"), w.client, DirectoryStore(t.TempDir())
		w.reopen(Config{Store: store, StoreThreshold: 2})
		for payload, want := range map[string]string{"ab": "ab", "abc": abcReference} {
			if h, err := task.Enqueue(ctx, w.client, Raw(payload)); err != nil || string(w.job(h.ID).GetData()) != want {
				t.Errorf("%s was not sent as %q: %v", payload, want, err)
			}
		}
		w.reopen(Config{Store: store})
		w.start("default:1", echo)
		h, _ := task.Enqueue(ctx, w.client, Raw(abcReference))
		if got, err := h.Wait(ctx); string(got) != abcReference || err != nil {
			t.Errorf("got %q, %v", got, err)
		}
		_, err := task.Enqueue(ctx, plain, Raw(abcReference))
		wantErr(t, err, ErrInvalidArgument)
		_, err = plain.Wait(ctx, h.ID)
		wantErr(t, err, ErrStore)
		for _, err := range plain.Stream(ctx, h.ID) { // needs no store
			wantErr(t, err, nil)
		}
		if _, err := task.Schedule(ctx, w.client, nightly, make(Raw, 300<<10)); err != nil || len(w.requests("PutSchedule")) != 1 {
			t.Fatal(err)
		}
		if files, _ := os.ReadDir(string(store)); len(files) != 2 {
			t.Errorf("the store has %v; a schedule must not use it", files)
		}
	})
}

// TestUntrustedReferences reach nothing but an intact, regular file in the store.
func TestUntrustedReferences(t *testing.T) {
	outside := filepath.Join(t.TempDir(), "secret")
	os.WriteFile(outside, []byte("abc"), 0o600)
	change := func(from, to string) string { return strings.Replace(abcReference, from, to, 1) }
	for _, c := range []struct {
		want, reference string
		create          func(path string) error
	}{
		{want: "malformed", reference: change(abcKey, outside)},
		{want: "malformed", reference: change("8f01", "/../")},
		{want: "malformed", reference: change("ba78", "BA78")},
		{want: "malformed", reference: change(`"size":3,`, "")},
		{want: "malformed", reference: change(":3,", ":3.5,")},
		{want: "malformed", reference: change("bytes", "pickle")},
		{want: "malformed", reference: abcReference + strings.Repeat(" ", 1024)},
		{want: "StoreMaxSize", reference: change(":3,", ":9000000000,")},
		{want: "cannot read", reference: abcReference},
		{want: "cannot read", reference: abcReference, create: func(path string) error { return os.Symlink(outside, path) }},
		{want: "regular file", reference: abcReference, create: func(path string) error { return os.Mkdir(path, 0o700) }},
		{want: "corrupt", reference: abcReference, create: func(path string) error { return os.WriteFile(path, []byte("abd"), 0o600) }},
	} {
		dir := t.TempDir()
		if c.create != nil {
			wantErr(t, c.create(filepath.Join(dir, abcKey)), nil)
		}
		store, _ := newValueStore(Config{Store: DirectoryStore(dir)})
		if data, _, err := store.get(t.Context(), "payload", []byte(c.reference)); !errors.Is(err, ErrStore) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got %q and %v, want %q", c.reference, data, err, c.want)
		}
	}
}

// TestFailingStore: no job is created, and an attempt fails permanently only if a retry cannot help.
func TestFailingStore(t *testing.T) {
	c, _ := Open(Config{Store: DirectoryStore(filepath.Join(t.TempDir(), "unmounted")), StoreThreshold: 1, StoreMaxSize: 10})
	defer c.Close()
	_, err := c.message(t.Context(), NewJob{Kind: "k", Args: "abc"})
	wantErr(t, err, ErrStore)
	wantErr(t, err, os.ErrNotExist)
	for size, retried := range map[int]bool{10: true, 11: false} {
		if _, err := c.sealResult(t.Context(), make([]byte, size)); err == nil || (JobMeta{}).WillRetry(err) != retried {
			t.Errorf("a result of %d bytes: %v", size, err)
		}
	}
	for _, bad := range []Config{{StoreThreshold: -1}, {StoreThreshold: 1<<20 + 1}, {StoreMaxSize: -1}} {
		_, err := Open(bad)
		wantErr(t, err, ErrInvalidArgument)
	}
}

// contextStore fails when its context is done, as a store on the network does.
type contextStore struct{}

func (contextStore) Put(ctx context.Context, _ string, _ []byte) error  { return ctx.Err() }
func (contextStore) Get(context.Context, string) (io.ReadCloser, error) { return nil, os.ErrNotExist }

// TestLargeResultAfterTheGracePeriod is stored although the handler's context is cancelled.
func TestLargeResultAfterTheGracePeriod(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		w.reopen(Config{Store: contextStore{}, StoreThreshold: 1})
		stop := w.start("a:1", func(ctx context.Context, _ *RawJob) ([]byte, error) { <-ctx.Done(); return []byte("abc"), nil })
		id := w.enqueue("a")
		wantErr(t, stop(), nil)
		w.wantState(id, StateSucceeded)
	})
}

// TestPrune deletes only the store's own old files. Writing a value again renews it.
func TestPrune(t *testing.T) {
	dir := t.TempDir()
	store, old := DirectoryStore(dir), time.Now().Add(-48*time.Hour)
	for _, name := range []string{abcKey, storeKey(nil), abcKey + "." + abcKey[:32] + ".tmp", "notes.txt"} {
		os.WriteFile(filepath.Join(dir, name), nil, 0o600)
		os.Chtimes(filepath.Join(dir, name), old, old)
	}
	wantErr(t, store.Put(t.Context(), abcKey, []byte("abc")), nil)
	_, err := store.Prune(t.Context(), 0)
	wantErr(t, err, ErrInvalidArgument)
	deleted, err := store.Prune(t.Context(), 24*time.Hour)
	if left, _ := os.ReadDir(dir); deleted != 2 || err != nil || len(left) != 2 || left[0].Name() != abcKey {
		t.Errorf("deleted %d and left %v: %v", deleted, left, err)
	}
}

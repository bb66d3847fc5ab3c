package fairlane

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"strings"
)

// Store holds large arguments and results, so that a job carries only a reference with a checksum.
// Producers, workers and readers of results must use the same store, in any language; see
// docs/features/large-values.md.
//
// A key is always the SHA-256 of the data, as 64 lowercase hexadecimal digits, and the SDK verifies
// what it reads. The SDK never deletes an object. Implementations must be safe for concurrent use.
type Store interface {
	// Put stores data durably, and must not keep the slice. If the key exists, it writes the object
	// again, so that its age starts over.
	Put(ctx context.Context, key string, data []byte) error
	// Get opens an object, or returns an error if it does not exist.
	Get(ctx context.Context, key string) (io.ReadCloser, error)
}

const (
	maxPayloadBytes       = 1 << 20 // that the cluster accepts as arguments or as a result
	defaultStoreThreshold = 256 << 10
	defaultStoreMaxSize   = 256 << 20
	maxReferenceBytes     = 1024

	referenceMark   = "\x00fls"
	referencePrefix = referenceMark + "{"
)

// reference follows referenceMark in place of a stored value. The order of its fields is part of
// the format.
type reference struct {
	Key  string `json:"sha256"`
	Size int64  `json:"size"`
	Type string `json:"type"` // "json" or "bytes"
}

// valueStore is a client's store with its limits.
type valueStore struct {
	store              Store // nil without a store
	threshold, maxSize int
}

func newValueStore(cfg Config) (valueStore, error) {
	switch {
	case cfg.StoreThreshold < 0 || cfg.StoreThreshold > maxPayloadBytes:
		return valueStore{}, invalidArgument("Config.StoreThreshold", fmt.Sprintf("is %d; expected 0 to %d bytes, the cluster's limit", cfg.StoreThreshold, maxPayloadBytes))
	case cfg.StoreMaxSize < 0:
		return valueStore{}, invalidArgument("Config.StoreMaxSize", fmt.Sprintf("is %d; expected a number of bytes, or 0 for the default", cfg.StoreMaxSize))
	}
	return valueStore{cfg.Store, cmp.Or(cfg.StoreThreshold, defaultStoreThreshold), cmp.Or(cfg.StoreMaxSize, defaultStoreMaxSize)}, nil
}

func isReference(data []byte) bool { return bytes.HasPrefix(data, []byte(referencePrefix)) }

func isStoreKey(key string) bool {
	return len(key) == 2*sha256.Size && strings.Trim(key, "0123456789abcdef") == ""
}

func storeKey(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// takes reports whether a value of this size goes into the store.
func (s valueStore) takes(size int) bool { return s.store != nil && size > s.threshold }

// put stores a value and returns its reference. what names the value in errors.
func (s valueStore) put(ctx context.Context, what string, data []byte, isJSON bool) ([]byte, error) {
	if s.store == nil {
		return nil, invalidArgument(what, fmt.Sprintf("starts with %q, which marks a stored value; wrap the bytes in a struct", referencePrefix))
	}
	if len(data) > s.maxSize {
		return nil, invalidArgument(what, fmt.Sprintf("has %d bytes; send less, or raise Config.StoreMaxSize, which is %d", len(data), s.maxSize))
	}
	ref := reference{Key: storeKey(data), Size: int64(len(data)), Type: "bytes"}
	if isJSON {
		ref.Type = "json"
	}
	if err := s.store.Put(ctx, ref.Key, data); err != nil {
		return nil, storeError(err, "%s: cannot write %d bytes to the store: %v", what, len(data), err)
	}
	text, err := json.Marshal(ref)
	return append([]byte(referenceMark), text...), err
}

// get loads a value. The reference can come from an untrusted producer, so only a valid key reaches
// the store, and memory grows only with what the store really has.
func (s valueStore) get(ctx context.Context, what string, text []byte) (data []byte, isJSON bool, err error) {
	if s.store == nil {
		return nil, false, storeError(nil, "%s: the value is in a store, but this client has none; use an SDK client with the same store (in Go, Config.Store)", what)
	}
	ref := reference{Size: -1}
	if len(text) > maxReferenceBytes || json.Unmarshal(text[len(referenceMark):], &ref) != nil ||
		!isStoreKey(ref.Key) || ref.Size < 0 || ref.Type != "json" && ref.Type != "bytes" {
		return nil, false, storeError(nil, "%s: the reference to a stored value is malformed; see docs/features/large-values.md", what)
	}
	if ref.Size > int64(s.maxSize) {
		return nil, false, storeError(nil, "%s: the value has %d bytes; raise Config.StoreMaxSize, which is %d", what, ref.Size, s.maxSize)
	}
	object, err := s.store.Get(ctx, ref.Key)
	if err == nil {
		defer object.Close()
		data, err = io.ReadAll(io.LimitReader(object, ref.Size))
	}
	if err != nil {
		return nil, false, storeError(err, "%s: cannot read %s from the store: %v", what, ref.Key, err)
	}
	if int64(len(data)) != ref.Size || storeKey(data) != ref.Key {
		return nil, false, storeError(nil, "%s: the object %s in the store is corrupt; enqueue the job again to rewrite it", what, ref.Key)
	}
	return data, ref.Type == "json", nil
}

func storeError(cause error, format string, args ...any) error {
	return &Error{Reason: ErrStore, Message: fmt.Sprintf(format, args...), cause: cause}
}

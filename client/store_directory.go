package fairlane

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"
)

// DirectoryStore is a [Store] in an existing directory that producers and workers share, such as an
// NFS mount: Config{Store: DirectoryStore("/mnt/jobs")}. It follows no symbolic link in the
// directory.
type DirectoryStore string

func (d DirectoryStore) file(key string) (string, error) {
	if d == "" {
		return "", invalidArgument("DirectoryStore", "is empty; expected the path of a directory")
	}
	if !isStoreKey(key) {
		return "", invalidArgument("key", "is not a store key; expected 64 lowercase hexadecimal digits")
	}
	return filepath.Join(string(d), key), nil
}

// Put writes the object atomically and syncs it. It does not create the directory, because if a
// mount is missing, no other machine would see the file.
func (d DirectoryStore) Put(_ context.Context, key string, data []byte) error {
	final, err := d.file(key)
	if err != nil {
		return err
	}
	temporary := fmt.Sprintf("%s.%016x%016x.tmp", final, newNonce(), newNonce())
	// The umask decides who can read it: workers often run as another user.
	file, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return err
	}
	if _, err = file.Write(data); err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err == nil {
		err = os.Rename(temporary, final)
	}
	if err != nil {
		_ = os.Remove(temporary)
		return err
	}
	if dir, err := os.Open(string(d)); err == nil {
		_ = dir.Sync() // Windows and some network file systems cannot sync a directory
		_ = dir.Close()
	}
	return nil
}

// Get opens the object, which must be a regular file.
func (d DirectoryStore) Get(_ context.Context, key string) (io.ReadCloser, error) {
	path, err := d.file(key)
	if err != nil {
		return nil, err
	}
	file, err := os.OpenFile(path, storeOpenFlags, 0)
	if err != nil {
		return nil, err
	}
	info, err := os.Lstat(path)
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", path)
	}
	if err != nil {
		_ = file.Close()
		return nil, err
	}
	return file, nil
}

// storeFile matches objects and the temporary files of all SDKs.
var storeFile = regexp.MustCompile(`^[0-9a-f]{64}(\.[0-9a-f]{32}\.tmp)?$`)

// Prune deletes the objects that were last written more than olderThan ago, and returns their
// number. Choose an age beyond the longest time from an enqueue until the job's retention expires.
// Other files are kept.
func (d DirectoryStore) Prune(ctx context.Context, olderThan time.Duration) (deleted int, err error) {
	if olderThan <= 0 {
		return 0, invalidArgument("olderThan", fmt.Sprintf("is %v, which would delete objects that jobs still need; it must be positive", olderThan))
	}
	before := time.Now().Add(-olderThan)
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return 0, err
	}
	for _, entry := range entries {
		if ctx.Err() != nil {
			return deleted, context.Cause(ctx)
		}
		if entry.IsDir() || !storeFile.MatchString(entry.Name()) {
			continue
		}
		info, err := entry.Info()
		if err == nil && info.ModTime().Before(before) {
			if err = os.Remove(filepath.Join(string(d), entry.Name())); err == nil {
				deleted++
			}
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // another machine can prune at the same time
			return deleted, err
		}
	}
	return deleted, nil
}

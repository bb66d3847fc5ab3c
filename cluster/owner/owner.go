// Package owner keeps what root makes readable for the user whose directory it is made in. Operators
// run commands as root, and the node runs as a user of its own.
//
// Nothing happens for other users than root, and on file systems without owners.
package owner

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Keep gives a file or directory that was just made to the owner of the directory that it lies in.
func Keep(made *os.File) error {
	if os.Geteuid() != 0 {
		return nil
	}
	directory, err := os.Stat(filepath.Dir(made.Name()))
	if err != nil {
		return err
	}
	return unlessImpossible(made.Chown(idsOf(directory)))
}

// MkdirAll makes a directory and its parents, each one for the owner of the directory that it lies in.
func MkdirAll(path string, mode fs.FileMode) error {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return nil
	}
	if parent := filepath.Dir(path); parent != path {
		if err := MkdirAll(parent, mode); err != nil {
			return err
		}
	}
	if err := os.Mkdir(path, mode); err != nil {
		if errors.Is(err, fs.ErrExist) { // made at the same time, or a file: then what follows says so
			return os.MkdirAll(path, mode)
		}
		return err
	}
	made, err := os.OpenFile(path, os.O_RDONLY|noFollow, 0)
	if err != nil {
		return err
	}
	return errors.Join(Keep(made), made.Close())
}

// KeepAll gives everything of root's in a directory, itself included, to the owner of like.
func KeepAll(directory, like string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	info, err := os.Stat(like)
	if err != nil {
		return err
	}
	uid, gid := idsOf(info)
	if uid == 0 {
		return nil
	}
	root, err := os.OpenRoot(directory) // the user whose it is can't lead root out of it by a link
	if err != nil {
		return err
	}
	defer root.Close()
	return fs.WalkDir(root.FS(), ".", func(name string, _ fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		info, err := root.Lstat(name)
		if err != nil {
			return err
		}
		if owner, _ := idsOf(info); owner != 0 || !info.IsDir() && hasOtherNames(info) { // another name of it may lie elsewhere
			return nil
		}
		return unlessImpossible(root.Lchown(name, uid, gid))
	})
}

func unlessImpossible(err error) error {
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

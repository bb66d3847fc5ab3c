package shell

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
)

// StartError is a command that did not run: the fault is the machine's or the command line's, not the job's.
type StartError struct {
	Argv []string
	Err  error
}

func (e *StartError) Error() string {
	return fmt.Sprintf("the command %q cannot be started: %v", e.Argv[0], e.Err)
}
func (e *StartError) Unwrap() error { return e.Err }

// Check tells whether the command can be started with this environment, without running it. The error is a *StartError.
func (c Command) Check(env []string) error {
	path, err := c.find()
	if err != nil {
		return err
	}
	if err = cmp.Or(interpreter(path), c.script()); err == nil {
		if err = tryExec(path, c.Argv, env); err != nil {
			err = explain(path, err)
		}
	}
	if err != nil {
		return &StartError{Argv: c.Argv, Err: err}
	}
	return nil
}

// find the program as a shell does.
func (c Command) find() (string, error) {
	name := c.Argv[0]
	path, err := exec.LookPath(name)
	if err == nil {
		return path, nil
	}
	switch {
	case name == "":
		err = errors.New("its name is empty")
	case errors.Is(err, exec.ErrDot):
		err = fmt.Errorf("it is in the working directory, which is not searched; use ./%s", name)
	case errors.Is(err, exec.ErrNotFound):
		err = errors.New("it was not found in PATH")
		if info, other := os.Stat(name); other == nil && info.IsDir() {
			err = fmt.Errorf("%s is a directory", name)
		} else if other == nil {
			err = fmt.Errorf("%w; for the file in the working directory, use ./%s", err, name)
		} else if strings.ContainsAny(name, " \t") {
			err = fmt.Errorf("%w; pass the command and its arguments as separate words, or run sh -c %q", err, name)
		}
	default:
		err = explain(name, err)
	}
	return "", &StartError{Argv: c.Argv, Err: err}
}

// neverBegan tells whether a run failed because of the machine: its script or the interpreter of that is gone, or the working folder was deleted, as
// when a new version is deployed beside a worker that runs. nil: it was the job's run.
func (c Command) neverBegan(path string) error {
	if folder, err := os.Stat("."); err == nil && isDeleted(folder) {
		return errors.New("the worker's working directory was deleted; restart the worker in the new one")
	}
	return cmp.Or(c.script(), interpreter(path))
}

// readers are interpreters whose first argument, unless it is an option, is the file of a script. Others guess more.
var readers = regexp.MustCompile(`^(sh|dash|bash|ksh|zsh|perl|ruby|python[0-9.]*)(\.exe)?$`)

// script says that the command is an interpreter whose script is missing.
func (c Command) script() error {
	if len(c.Argv) < 2 || c.Argv[1] == "" || strings.HasPrefix(c.Argv[1], "-") || !readers.MatchString(filepath.Base(c.Argv[0])) {
		return nil
	}
	name := c.Argv[1]
	if _, err := os.Stat(name); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if _, err := exec.LookPath(name); err == nil { // shells look there too
		return nil
	}
	return fmt.Errorf("the script %s does not exist", name)
}

// errBadExeFormat is ERROR_BAD_EXE_FORMAT of Windows.
const errBadExeFormat = syscall.Errno(193)

// explain why the kernel did not start the program at path.
func explain(path string, err error) error {
	info, missing := os.Stat(path)
	switch {
	case errors.Is(missing, fs.ErrNotExist):
		if _, link := os.Lstat(path); link == nil {
			return fmt.Errorf("%s is a link to a file that does not exist", path)
		}
		if _, cwd := os.Getwd(); cwd != nil && !filepath.IsAbs(path) {
			return errors.New("the worker's working directory no longer exists")
		}
		return fmt.Errorf("%s does not exist", path)
	case missing != nil:
		return missing
	case info.IsDir():
		return fmt.Errorf("%s is a directory", path)
	case runtime.GOOS == "windows" && errors.Is(err, errBadExeFormat):
		return fmt.Errorf("%s is not a Windows program; name its interpreter before it, such as python or powershell -File", path)
	case runtime.GOOS == "windows":
		return err
	case info.Mode()&0o111 == 0:
		return fmt.Errorf("%s is not executable; run chmod +x %s", path, path)
	}
	if why := interpreter(path); why != nil {
		return why
	}
	switch head := headOf(path); {
	case errors.Is(err, syscall.ENOEXEC) && len(head) == 0:
		return fmt.Errorf("%s is empty", path)
	case errors.Is(err, syscall.ENOEXEC) && bytes.HasPrefix(head, []byte("\xef\xbb\xbf#!")):
		return fmt.Errorf("%s begins with a byte-order mark, so its first line is not read; save it as UTF-8 without one", path)
	case errors.Is(err, syscall.ENOEXEC) && !bytes.Contains(head, []byte{0}):
		return fmt.Errorf("%s is a script without a first line such as #!/bin/sh; add one", path)
	case errors.Is(err, syscall.ENOEXEC):
		return fmt.Errorf("%s is not an executable for this platform (%s/%s)", path, runtime.GOOS, runtime.GOARCH)
	case errors.Is(err, syscall.ENOENT):
		return fmt.Errorf("%s needs a loader (its C library) that is not installed here", path)
	case errors.Is(err, syscall.EACCES), errors.Is(err, syscall.EPERM):
		return fmt.Errorf("%s may not be executed by this user, or its file system is mounted with noexec: %w", path, err)
	case errors.Is(err, syscall.E2BIG):
		return fmt.Errorf("its arguments and environment together are too long: %w", err)
	case errors.Is(err, syscall.ETXTBSY):
		return fmt.Errorf("%s is open for writing: %w", path, err)
	}
	return err
}

const maxHead = 256 // bytes of a first line that the kernel reads

// headOf a regular file; a pipe would be read empty.
func headOf(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, maxHead))
	return head
}

// interpreter says what is wrong with the first line of a script; nil: nothing that is certain.
func interpreter(path string) error {
	line, isScript := bytes.CutPrefix(headOf(path), []byte("#!"))
	if !isScript || runtime.GOOS == "windows" {
		return nil
	}
	line, _, whole := bytes.Cut(line, []byte("\n"))
	text := strings.Trim(string(line), " \t")
	windows := whole && strings.HasSuffix(text, "\r")
	program, rest, _ := strings.Cut(strings.ReplaceAll(text, "\t", " "), " ")
	rest = strings.TrimSpace(strings.TrimSuffix(rest, "\r"))
	if _, err := os.Stat(program); err != nil && program != "" {
		if windows && strings.HasSuffix(program, "\r") {
			return windowsLines(path)
		}
		return fmt.Errorf("the first line of %s names the interpreter %s, which does not exist", path, program)
	}
	if windows && rest != "" && readers.MatchString(filepath.Base(program)) && !strings.HasPrefix(filepath.Base(program), "perl") {
		return windowsLines(path) // it is given an option that ends with a carriage return
	}
	if filepath.Base(program) != "env" {
		return nil
	}
	name, known := programOfEnv(rest)
	if !known {
		return nil
	}
	if windows {
		return windowsLines(path)
	}
	if _, err := exec.LookPath(name); err != nil {
		return fmt.Errorf("the first line of %s names the interpreter %q, which was not found in PATH", path, name)
	}
	return nil
}

func windowsLines(path string) error {
	return fmt.Errorf("%s has Windows line endings (CRLF), so its interpreter is not found; save it with Unix line endings (LF)", path)
}

// programOfEnv is what env runs for the rest of a first line; false: that takes more than a look.
func programOfEnv(rest string) (string, bool) {
	words := strings.Fields(rest)
	if len(words) > 0 && words[0] == "-S" {
		words = words[1:]
	} else if len(words) > 1 && runtime.GOOS == "linux" {
		return rest, !strings.HasPrefix(rest, "-") && !strings.Contains(words[0], "=") // Linux gives env all of it as one argument
	}
	words = words[min(len(words), max(0, slices.IndexFunc(words, func(w string) bool { return !strings.Contains(w, "=") }))):]
	if len(words) == 0 || strings.HasPrefix(words[0], "-") || strings.ContainsAny(words[0], "=$'\"\\") {
		return "", false
	}
	return words[0], true
}

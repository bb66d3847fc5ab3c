package tlsfiles

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"time"
)

// rereadAfter limits how long a change goes unnoticed that keeps a file's size and modification
// time, such as a new owner.
const rereadAfter = time.Second

// ReloadWarning is the log message for the errors that a Source reports.
const ReloadWarning = "cannot reload a TLS file; its previous content is still in use"

// Source provides a client's TLS settings from the current content of its files. The CA and the key
// pair are reloaded independently, and each keeps its last valid content. It is safe for concurrent
// use.
type Source struct {
	files Files
	paths map[string]string // absolute paths of the files that can be read again, unlike a pipe
	warn  func(error)

	mu       sync.Mutex
	settings *tls.Config
	ca, pair part
	stamps   stamps
	readAt   time.Time
	problem  string // the last error passed to warn
}

// part is the CA or the key pair, with the content that is in use.
type part struct {
	files Files
	texts map[string][]byte
}

// Open reads the files. If they become unusable later, warn is called once for each new error.
func (f Files) Open(warn func(error)) (*Source, error) {
	s := &Source{files: f, warn: warn, paths: map[string]string{}}
	texts := map[string][]byte{}
	var err error
	s.settings, err = f.client(func(name string) ([]byte, error) {
		text, err := ReadPEM(name)
		texts[name] = text
		return text, err
	})
	if err != nil {
		return nil, err
	}
	s.ca, s.pair = part{Files{CA: f.CA}, texts}, part{Files{Cert: f.Cert, Key: f.Key}, texts}
	for name := range texts {
		if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() {
			continue
		}
		if s.paths[name], err = filepath.Abs(name); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// Server returns the settings of a server that presents the current certificate, which the files must name.
func (s *Source) Server() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return &s.current().Certificates[0], nil
	}}
}

// current returns the settings, which callers must not modify. The pointer changes only when the
// content of a file does.
func (s *Source) current() *tls.Config {
	now := s.stat()
	var problem error
	s.mu.Lock()
	if !now.equal(s.stamps) || time.Since(s.readAt) >= rereadAfter {
		s.stamps, s.readAt = now, time.Now()
		err := errors.Join(s.reload(&s.ca), s.reload(&s.pair))
		if err == nil {
			s.problem = ""
		} else if err.Error() != s.problem {
			s.problem, problem = err.Error(), err
		}
	}
	settings := s.settings
	s.mu.Unlock()
	if problem != nil {
		s.warn(problem)
	}
	return settings
}

// reload applies a change to the files of p. s.mu is held.
func (s *Source) reload(p *part) error {
	texts, changed := map[string][]byte{}, false
	for _, name := range []string{p.files.CA, p.files.Cert, p.files.Key} {
		texts[name] = p.texts[name]
		path, ok := s.paths[name]
		if !ok {
			continue
		}
		text, err := ReadPEM(path)
		if err != nil {
			return err
		}
		if bytes.Equal(text, p.texts[name]) {
			continue
		}
		if isTruncated(text) {
			return fmt.Errorf("%s is incomplete: a PEM block has no END line", name)
		}
		texts[name], changed = text, true
	}
	if !changed {
		return nil
	}
	loaded, err := p.files.client(func(name string) ([]byte, error) { return texts[name], nil })
	if err != nil {
		return err
	}
	p.texts, s.settings = texts, s.settings.Clone()
	if p == &s.ca {
		s.settings.RootCAs = loaded.RootCAs
	} else {
		s.settings.Certificates = loaded.Certificates
	}
	return nil
}

var (
	endLine      = regexp.MustCompile(`-----END [^\n-]+-----`)
	partialBegin = regexp.MustCompile(`\n-{1,5}[BEGIN]*$`)
)

// isTruncated detects a half-written bundle, whose first certificates would load without an error.
func isTruncated(text []byte) bool {
	return bytes.Count(text, []byte(begin)) > len(endLine.FindAll(text, -1)) || partialBegin.Match(text)
}

// stamps describe the three files. One that is missing or not reloaded is nil.
type stamps [3]os.FileInfo

func (s *Source) stat() (now stamps) {
	for i, name := range [...]string{s.files.CA, s.files.Cert, s.files.Key} {
		if path, ok := s.paths[name]; ok {
			now[i], _ = os.Stat(path) // reload reports the error
		}
	}
	return now
}

func (s stamps) equal(other stamps) bool {
	for i, a := range s {
		b := other[i]
		if a == nil && b == nil {
			continue
		}
		if a == nil || b == nil || !os.SameFile(a, b) || a.Size() != b.Size() || !a.ModTime().Equal(b.ModTime()) {
			return false
		}
	}
	return true
}

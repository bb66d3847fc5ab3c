package payloads

// Status says where payloads are stored. The tests of a whole node observe the store through it.
type Status struct {
	// FileBytes is the size of the file that is being filled.
	FileBytes int64
	// Allowed is the last argument of Allow.
	Allowed bool
	// InLog reports whether any payload has yet to move out of the log.
	InLog bool
}

// Status returns the current status.
func (p *Files) Status() Status {
	status := Status{Allowed: p.logged.allowed.Load(), InLog: p.logged.oldest() != nil}
	p.writing.Lock()
	defer p.writing.Unlock()
	if p.last != nil {
		status.FileBytes = p.last.size.Load()
	}
	return status
}

// Package process starts children that do not outlive their purpose: each in a process group of its own, so that what it
// started ends with it.
package process

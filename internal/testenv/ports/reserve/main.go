// Command reserve prints some unused ports on one line, and keeps them reserved until its stdin is
// closed, which happens at the latest when its parent exits. Its arguments are the offsets of
// further ports to reserve above each.
package main

import (
	"fmt"
	"io"
	"log"
	"os"

	"github.com/fairlane-scheduler/fairlane/internal/testenv/ports"
)

func main() {
	offsets := make([]int, len(os.Args)-1)
	for i, text := range os.Args[1:] {
		if _, err := fmt.Sscan(text, &offsets[i]); err != nil {
			log.Fatalf("offset %q: %v", text, err)
		}
	}
	var reserved []any
	for range 100 / len(os.Args) {
		port, _, err := ports.Reserve(offsets...)
		if err != nil {
			log.Fatal(err)
		}
		reserved = append(reserved, port)
	}
	fmt.Println(reserved...)
	_, _ = io.Copy(io.Discard, os.Stdin)
}

// Command reserve prints 100 unused ports on one line, and keeps them reserved until its stdin is
// closed, which happens at the latest when its parent exits.
package main

import (
	"fmt"
	"io"
	"log"
	"os"

	"github.com/fairlane-scheduler/fairlane/internal/testenv/ports"
)

func main() {
	var reserved []any
	for range 100 {
		port, _, err := ports.Reserve()
		if err != nil {
			log.Fatal(err)
		}
		reserved = append(reserved, port)
	}
	fmt.Println(reserved...)
	_, _ = io.Copy(io.Discard, os.Stdin)
}

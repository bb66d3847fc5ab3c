// Package manual declares what the Go fragments of the manual assume. TestManualSnippets appends
// each fragment to this file as a function.
package manual

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/fairlanetest"
	"github.com/fairlane-scheduler/fairlane/client/otelfairlane"
)

// The imports stay valid even if no fragment uses them.
var _ = []any{
	errors.New, fmt.Print, log.Print, signal.Notify, strings.Cut, syscall.SIGTERM, time.Second,
	fairlanetest.Start, otelfairlane.Tracing,
}

var (
	ctx   context.Context
	err   error
	t     *testing.T
	cl    *fairlane.Client
	w     *fairlane.Worker
	Greet = fairlane.Define[string, string]("greet")

	codec        fairlane.Codec
	handleGreet  func(context.Context, *fairlane.Job[string]) (string, error)
	writeOutline func(ctx context.Context, topic, key string) (string, error)
)

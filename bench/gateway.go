package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

const gatewayCommand = "gateway"

// gatewayParts are the measurements of the gateway command. Each prints one table.
var gatewayParts = map[string]func(*gatewayBench, context.Context) error{
	"flood-llama":  (*gatewayBench).floodLlama,
	"flood-mock":   (*gatewayBench).floodMock,
	"latency":      (*gatewayBench).latency,
	"streams":      (*gatewayBench).streams,
	"streams-long": (*gatewayBench).longStreams,
}

// gatewayBench is one run of the gateway command.
type gatewayBench struct {
	fairlane, dir string
	parts         []string
	quick         bool
	out           io.Writer
}

func parseGateway(args []string, stderr io.Writer) (*gatewayBench, error) {
	allParts := strings.Join(slices.Sorted(maps.Keys(gatewayParts)), ", ")
	g := &gatewayBench{}
	flags := flag.NewFlagSet("bench gateway", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&g.fairlane, "fairlane", "../bin/fairlane", "the binary to measure")
	flags.StringVar(&g.dir, "dir", "", "where to store the servers' data (default: the system's temporary directory)")
	flags.BoolVar(&g.quick, "quick", false, "smoke test: use a tenth of the requests and tokens")
	parts := flags.String("parts", "flood-llama,flood-mock,latency,streams", "the measurements to run, separated by commas: "+allParts)
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if flags.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q: select measurements with --parts", flags.Arg(0))
	}
	g.parts = strings.Split(*parts, ",")
	for _, part := range g.parts {
		if gatewayParts[part] == nil {
			return nil, fmt.Errorf("--parts: %q is not one of %s", part, allParts)
		}
	}
	return g, nil
}

// runGateway prints each row as it is measured. A part that fails does not stop the others.
func runGateway(ctx context.Context, args []string, stdout, stderr io.Writer) (failed error) {
	g, err := parseGateway(args, stderr)
	if err != nil {
		return err
	}
	g.out = stdout
	g.dir, err = os.MkdirTemp(g.dir, "fairlane-gateway-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(g.dir)
	machine, err := lookAtMachine(g.dir)
	if err != nil {
		return err
	}
	fmt.Fprintln(stdout, machine)
	for _, part := range g.parts {
		err := gatewayParts[part](g, ctx)
		if ctx.Err() != nil {
			return errors.Join(failed, ctx.Err())
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", part, err))
		}
	}
	return failed
}

// scaled returns a count or duration, reduced for --quick.
func scaled[T ~int | ~int64](g *gatewayBench, full T) T {
	if g.quick {
		return full / 10
	}
	return full
}

func (g *gatewayBench) table(title string, columns ...string) {
	fmt.Fprintf(g.out, "\n%s:\n\n", title)
	g.row(columns...)
	fmt.Fprintf(g.out, "|---|%s\n", strings.Repeat("--:|", len(columns)-1))
}

func (g *gatewayBench) row(cells ...string) {
	fmt.Fprintf(g.out, "| %s |\n", strings.Join(cells, " | "))
}

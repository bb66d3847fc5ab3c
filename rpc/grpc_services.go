package rpc

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"

	"github.com/fairlane-scheduler/fairlane/internal/headroom"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// maxStandardBytes limits a health or reflection request, which contains only a name.
	maxStandardBytes = 4 << 10
	// maxStandardStreams limits the open streams of each health and reflection method.
	maxStandardStreams = 256
	// maxStandardTime limits the life of such a stream. Clients reopen it.
	maxStandardTime = 5 * time.Minute
	// statusServiceUnknown is the health protocol's SERVICE_UNKNOWN, which grpchealth does not name.
	statusServiceUnknown grpchealth.Status = 3
)

// addStandardServices puts gRPC's health and reflection services behind the gate. Like /readyz,
// health needs no API key. Reflection accepts any key.
func (s *server) addStandardServices(g *gate.Gate, rights map[string]auth.Right) {
	services := []string{grpchealth.HealthV1ServiceName}
	for _, row := range api {
		if p, ok := row.route.(procedure); ok {
			services = append(services, string(p.described().Parent().FullName()))
		}
	}
	slices.Sort(services)
	services = slices.Compact(services)

	handlers, own := map[string]http.Handler{}, g.Next
	add := func(path string, handler http.Handler, roles access.Role, m gate.Method) {
		if m.Streams {
			handler = s.limitStreams(handler)
		}
		m.MaxBytes, m.Waits = maxStandardBytes, m.Streams
		handlers[path], g.Methods[path], rights[path] = handler, m, auth.Right{Roles: roles}
	}
	options := connect.WithHandlerOptions(connect.WithReadMaxBytes(maxStandardBytes), connect.WithCompression("gzip", nil, nil), connect.WithRecover(s.recovered))
	checker := healthChecker{s, services}
	path, handler := grpchealth.NewHandler(checker, options)
	add(path+"Check", handler, access.Everybody, gate.Method{})
	path, handler = grpchealth.NewHandler(healthWatcher{checker}, options)
	add(path+"Watch", handler, access.Everybody, gate.Method{Streams: true})
	reflector := grpcreflect.NewStaticReflector(services...)
	path, handler = grpcreflect.NewHandlerV1(reflector, options)
	add(path+"ServerReflectionInfo", handler, access.Readers, gate.Method{Streams: true, Sends: true})
	path, handler = grpcreflect.NewHandlerV1Alpha(reflector, options)
	add(path+"ServerReflectionInfo", handler, access.Readers, gate.Method{Streams: true, Sends: true})

	g.Next = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if handler := handlers[r.URL.Path]; handler != nil {
			handler.ServeHTTP(w, r)
			return
		}
		own.ServeHTTP(w, r)
	})
}

// limitStreams limits the number and duration of a method's streams, and closes them when the
// caller's key is revoked or the node shuts down.
func (s *server) limitStreams(next http.Handler) http.Handler {
	open := make(chan struct{}, maxStandardStreams)
	byKey := &headroom.Table{Name: "reflection streams", Limit: maxStandardStreams}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		leave, err := s.enter(r.Context(), byKey)
		if err != nil {
			_ = s.writer.Write(w, r, err)
			return
		}
		defer leave()
		select {
		case open <- struct{}{}:
			defer func() { <-open }()
		default:
			_ = s.writer.Write(w, r, rpcerr.New(rpcerr.Busy, "node_id", s.node.ID(), "retry_ms", "1000"))
			return
		}
		ctx, stop := auth.WhileAllowed(r.Context())
		defer stop()
		ctx, cancel := context.WithTimeout(ctx, maxStandardTime)
		defer cancel()
		go func() {
			select {
			case <-s.node.Closing():
				cancel()
			case <-ctx.Done():
			}
			gate.StopReading(ctx)
		}()
		w.Header().Set("X-Accel-Buffering", "no")
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// healthChecker reports the state of /readyz, for the node and for each of its services.
type healthChecker struct {
	server   *server
	services []string
}

// Check implements grpchealth.Checker.
func (h healthChecker) Check(_ context.Context, r *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	if r.Service != "" && !slices.Contains(h.services, r.Service) {
		return nil, connect.NewError(connect.CodeNotFound, errors.New("unknown service: omit the name, or use one such as fairlane.v1.JobService"))
	}
	if h.server.notReady(h.server.node.Status()) != "" {
		return &grpchealth.CheckResponse{Status: grpchealth.StatusNotServing}, nil
	}
	return &grpchealth.CheckResponse{Status: grpchealth.StatusServing}, nil
}

// healthWatcher serves Watch, where an unknown service is a status and the stream stays open.
type healthWatcher struct{ checker healthChecker }

// Check implements grpchealth.Checker.
func (h healthWatcher) Check(ctx context.Context, r *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	response, err := h.checker.Check(ctx, r)
	if connect.CodeOf(err) == connect.CodeNotFound {
		return &grpchealth.CheckResponse{Status: statusServiceUnknown}, nil
	}
	return response, err
}

// Watch implements grpchealth.Watcher by polling. The library sends a status only if it changed.
func (healthWatcher) Watch(ctx context.Context, _ *grpchealth.CheckRequest, recheck func()) (stop func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		for {
			select {
			case <-time.After(time.Second):
				recheck()
			case <-ctx.Done():
				return
			}
		}
	}()
	return cancel, nil
}

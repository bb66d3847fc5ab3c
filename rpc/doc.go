// Package rpc serves the API of a node. methods.go lists all of it: who may call what, and how it is done.
//
// # The way of a call
//
// A call passes the guard (who calls, and with which roles: internal/auth), the gate (its HTTP
// method, content type and size: internal/gate), the codec (unknown JSON fields and broken messages
// become errors with a code: internal/codec, checks.go) and the validation of its fields
// (fields.go). Then it is answered in one of the ways of
// call.go, by unary.go. Most calls become a command of the log: the leader proposes it; any other node sends the call, not the command,
// to the leader, once. The response is made of the stored result alone, and messages are marshalled deterministically, so a
// repeated call gets the same bytes from whichever node leads then.
//
// A worker's stream (work.go) carries the calls of workers, many at a time, by the same descriptors as the single calls.
//
// The other streams are made from this node's own state (events.go, output.go; sse.go for plain HTTP). Each message has a time
// in which it must leave (internal/gate), and each watch waits for a signal, never the node for a watch.
// Requests that are woken together respond in turns (turns.go).
//
// Package internal/convert translates between the API's messages and the log's, and
// internal/metrics serves /metrics.
//
// A new node asks to become a member, and the leader admits it, in join.go.
//
// # Callers
//
// Package internal/auth identifies callers and checks their roles. session.go signs browsers in
// and out, keys.go manages API keys, and connections.go limits open connections.
//
// # Errors
//
// Every error is one of the table in rpcerr. An error of a forwarded call passes through as it came.
package rpc

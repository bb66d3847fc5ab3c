package endpoint

import (
	"fmt"
	"net/http"
	"strings"
)

// GatewayError is a proxy's report that it got no response from a node. The request may have
// reached the node, and a retry may succeed.
type GatewayError struct {
	Address string
	Status  int
}

func (e *GatewayError) Error() string {
	advice := "it probably cannot reach a node. Check that the nodes are running, and the proxy's upstream addresses and TLS settings"
	if e.Status == http.StatusGatewayTimeout {
		advice = "it timed out waiting for a node. Check that the nodes are reachable, and raise the proxy's read timeout"
	}
	return fmt.Sprintf("a proxy or load balancer responded with HTTP status %d at %s: %s", e.Status, e.Address, advice)
}

// isGatewayFailure reports a 502, 503 or 504 that no node sent. Nodes send the last two, in JSON.
func isGatewayFailure(res *http.Response) bool {
	switch res.StatusCode {
	case http.StatusBadGateway:
		return true
	case http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return !strings.HasPrefix(res.Header.Get("Content-Type"), "application/json")
	}
	return false
}

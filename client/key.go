package fairlane

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strings"

	"github.com/fairlane-scheduler/fairlane/internal/apikey"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

// findKey gives the source of the key that calls show, and the addresses without one. Nil: there is no key.
func findKey(given, path string, endpoints []string) ([]string, *apikey.Source, error) {
	addresses, err := endpoint.List(endpoints)
	if err != nil {
		return nil, nil, err
	}
	for i, address := range addresses {
		bare, key := apikey.CutAddress(address)
		if given == "" {
			given = key
		} else if key != "" && key != given {
			return nil, nil, errors.New("two different API keys were given; remove one of them")
		}
		addresses[i] = bare
	}
	keys, err := apikey.New(given, path)
	if err == nil && keys == nil {
		keys, err = apikey.FromEnvironment(textfile.Variable)
	}
	if err != nil || keys == nil {
		return addresses, nil, err
	}
	for _, address := range addresses {
		if strings.Contains(address, "@") {
			return nil, nil, fmt.Errorf("%s contains proxy credentials and an API key is also set; a request can carry only one of them", endpoint.Shown(address))
		}
	}
	return addresses, keys, nil
}

// warnOfPlainKey says once that others can read the key on its way.
func (c *Client) warnOfPlainKey() {
	if c.keys == nil {
		return
	}
	for _, address := range c.nodes.named() {
		if u, err := url.Parse(address); err == nil && u.Scheme == "http" && !isLoopback(u.Hostname()) {
			c.logger.Warn("the API key is sent unencrypted, so anyone who can read the traffic can use it; enable TLS on the nodes", "endpoint", address)
			return
		}
	}
}

func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// keyRefusal finds in an error that the cluster takes nothing from this caller, now or later, unless it shows another key; nil: it doesn't say so.
func keyRefusal(err error) *Error {
	for {
		e, ok := errors.AsType[*Error](err)
		if !ok {
			return nil
		}
		switch e.Reason {
		case ErrNoKey, ErrBadKey, ErrKeyEnded:
			return e
		}
		err = e.cause
	}
}

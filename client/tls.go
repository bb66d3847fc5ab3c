package fairlane

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	"github.com/fairlane-scheduler/fairlane/internal/tlsfiles"
)

// findTLS returns the TLS settings in cfg or else in the environment, or nil if there are none.
// With settings, it changes the addresses that have no scheme to https.
func findTLS(cfg Config, addresses []string, logger *slog.Logger) (*tlsfiles.Source, error) {
	files, origin := tlsfiles.Files{CA: cfg.TLSCAFile, Cert: cfg.TLSCertFile, Key: cfg.TLSKeyFile}, "TLS"
	if files.Given() && cfg.HTTPClient != nil {
		return nil, errors.New("the TLS files do not apply to Config.HTTPClient: remove it, or configure TLS in its transport")
	}
	if !files.Given() && cfg.HTTPClient == nil && mayUseTLS(addresses) {
		files, origin = tlsfiles.FromEnvironment(), "FAIRLANE_TLS_CA, FAIRLANE_TLS_CERT or FAIRLANE_TLS_KEY"
	}
	if !files.Given() {
		return nil, nil
	}
	source, err := files.Open(func(err error) { logger.Warn(tlsfiles.ReloadWarning, "err", err) })
	if err != nil {
		return nil, fmt.Errorf("%s: %w", origin, err)
	}
	for i, address := range addresses {
		if !endpoint.IsSocket(address) {
			addresses[i] = endpoint.URL(address, "https")
		}
	}
	return source, nil
}

func mayUseTLS(addresses []string) bool {
	for _, address := range addresses {
		if !strings.HasPrefix(address, "http://") && !endpoint.IsSocket(address) {
			return true
		}
	}
	return false
}

package explain

import (
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// bypassAlerts reports the certificates that the restrictions of API keys do not apply to.
func bypassAlerts(certificates []string) []*v1.Alert {
	if len(certificates) == 0 {
		return nil
	}
	return []*v1.Alert{{
		Level: v1.AlertLevel_ALERT_LEVEL_LOOK, Kind: "certificate_bypass", Count: int64(len(certificates)),
		Title: "Certificates are used without an API key, which bypasses prefixes and quotas: " + list(each(certificates, name)) + ".",
		Detail: "Give these applications API keys. Then run fairlane cluster settings set certificates_need_key=true, " +
			"and fairlane auth on if it is not on yet.",
	}}
}

package compat

import (
	"context"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// CertificatesVersion is the format version of the cluster setting certificates_need_key. Older
// nodes drop it.
const CertificatesVersion = 9

// CertificatesTooOld is the message for a cluster that does not support certificates_need_key.
var CertificatesTooOld = tooOld("the setting certificates_need_key", CertificatesVersion)

// SetsCertificates reports whether certificates_need_key is present, even if it is false.
func SetsCertificates(s *v1.Settings) bool { return s != nil && s.CertificatesNeedKey != nil }

// DropsCertificates is DropsColdStart for certificates_need_key.
func DropsCertificates(ctx context.Context, s *v1.Settings, status func() (*v1.StatusResponse, error)) (bool, error) {
	if !SetsCertificates(s) {
		return false, nil
	}
	ok, err := reaches(ctx, CertificatesVersion, status)
	return !ok && err == nil, err
}

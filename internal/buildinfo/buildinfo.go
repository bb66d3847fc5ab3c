// Package buildinfo identifies this build of Fairlane.
package buildinfo

import "runtime/debug"

// Version is the version of the binary, the SDKs and the Helm chart. After a change, run make
// generate, which copies it into their manifests.
const Version = "0.4.0"

// Revision is the commit that the build recorded, or "unknown" when it recorded none.
func Revision() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	found, dirty := "unknown", ""
	if info.Main.Sum != "" { // go install records the module version instead of the commit
		found = info.Main.Version
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			found = s.Value[:min(12, len(s.Value))]
		case "vcs.modified":
			if s.Value == "true" {
				dirty = "+changes"
			}
		}
	}
	return found + dirty
}

// Package windows tests fairlane.exe as its users run it. The tests run on Windows, and the script
// beside them runs them under Wine against a Linux cluster. See docs/testing.md#windows.
package windows

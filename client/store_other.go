//go:build !unix

package fairlane

import "os"

const storeOpenFlags = os.O_RDONLY

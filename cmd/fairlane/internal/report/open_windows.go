package report

import "golang.org/x/sys/windows"

// openFlags open a link instead of its target.
const openFlags = windows.O_FILE_FLAG_OPEN_REPARSE_POINT

// TempVariable names the environment variable that sets the directory for reports.
const TempVariable = "TMP"

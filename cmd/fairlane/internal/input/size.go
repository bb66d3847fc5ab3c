package input

import (
	"errors"
	"math"
	"strconv"
	"strings"
)

// sizeUnits, the largest first.
var sizeUnits = []struct {
	name  string
	shift uint
}{{"GiB", 30}, {"MiB", 20}, {"KiB", 10}, {"B", 0}}

// Size reads a number of bytes, at least 1, in the units of the lane grammar or in B: 512MiB.
func Size(text string) (uint64, error) {
	const want = "expected a whole number of B, KiB, MiB or GiB, such as 512MiB"
	text = strings.TrimSpace(text)
	for _, unit := range sizeUnits {
		number, is := strings.CutSuffix(text, unit.name)
		if n, err := strconv.ParseUint(strings.TrimSpace(number), 10, 64); is && err == nil && n > 0 && n <= 1<<63>>unit.shift {
			return n << unit.shift, nil
		}
	}
	// 512MB, 512M and 512m mean the same to whoever types them; what they mean exactly differs between programs.
	number := strings.TrimRight(text, "kKmMgGiIbB ")
	if n, err := strconv.ParseUint(number, 10, 64); err == nil && n > 0 {
		for _, unit := range sizeUnits[:3] {
			if letters := strings.ToUpper(strings.TrimSpace(text[len(number):])); strings.HasPrefix(letters, unit.name[:1]) {
				return 0, errors.New(want + "; write " + number + unit.name)
			}
		}
	}
	return 0, errors.New(want)
}

// Quota reads a size that can also be 0, for no limit.
func Quota(text string) (int64, error) {
	if text == "0" || text == "0B" {
		return 0, nil
	}
	size, err := Size(text)
	if err == nil && size > math.MaxInt64 {
		return 0, errors.New("the size is too large; use 0 for no limit")
	}
	return int64(size), err
}

// SizeText writes a size in the largest unit that divides it.
func SizeText(n uint64) string {
	for _, unit := range sizeUnits {
		if n>>unit.shift<<unit.shift == n && n > 0 {
			return strconv.FormatUint(n>>unit.shift, 10) + unit.name
		}
	}
	return "0B"
}

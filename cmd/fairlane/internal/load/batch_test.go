package load

import (
	"strconv"
	"testing"
	"time"
)

func TestLoadTokenExpires(t *testing.T) {
	for age, valid := range map[time.Duration]bool{22 * time.Hour: true, 24 * time.Hour: false} {
		l := &loader{token: loadToken(strconv.FormatInt(time.Now().Add(-age).Unix(), 10), "A", nil)}
		if err := l.checkToken(); (err == nil) != valid {
			t.Errorf("after %v: %v", age, err)
		}
	}
}

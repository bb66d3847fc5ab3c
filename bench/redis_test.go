package main

import (
	"bufio"
	"fmt"
	"strings"
	"testing"
)

func TestRedisProtocol(t *testing.T) {
	const entry = "*2\r\n$3\r\n1-%d\r\n*2\r\n$4\r\ndata\r\n$3\r\na\r\n\r\n"
	replies := ":1\r\n*1\r\n*2\r\n$1\r\ns\r\n*2\r\n" + fmt.Sprintf(entry+entry, 0, 1) + "-ERR no\r\n"
	var sent strings.Builder
	conn := &redisConn{ReadWriter: bufio.NewReadWriter(bufio.NewReader(strings.NewReader(replies)), bufio.NewWriter(&sent))}
	conn.send("A")
	entries, err := conn.entries("B CD", []byte("e f"))
	if got := fmt.Sprintf("%q", entries); err != nil || got != `[{"1-0" "a\r\n"} {"1-1" "a\r\n"}]` {
		t.Errorf("entries %s, %v", got, err)
	}
	if want := "*1\r\n$1\r\nA\r\n*3\r\n$1\r\nB\r\n$2\r\nCD\r\n$3\r\ne f\r\n"; sent.String() != want {
		t.Errorf("sent %q, want %q", &sent, want)
	}
	if _, err := conn.do("G"); err == nil || err.Error() != "G: ERR no" {
		t.Errorf("an error reply gives %v", err)
	}
}

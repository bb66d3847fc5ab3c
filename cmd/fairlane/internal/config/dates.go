package config

import (
	"fmt"

	"github.com/pelletier/go-toml/v2/unstable"
)

// quoteDates turns the dates and times of a valid TOML document into strings on the same lines.
// They then mean what they would mean in quotes. go-toml panics if it has to store one in a field
// of another type.
func quoteDates(text []byte) []byte {
	var parser unstable.Parser
	var out []byte
	var copied uint32
	var visit func(*unstable.Node)
	visit = func(n *unstable.Node) {
		switch n.Kind {
		case unstable.LocalDate, unstable.LocalTime, unstable.LocalDateTime, unstable.DateTime:
			at := parser.Range(n.Data)
			out, copied = fmt.Appendf(out, "%s%q", text[copied:at.Offset], n.Data), at.Offset+at.Length
		default:
			for children := n.Children(); children.Next(); {
				visit(children.Node())
			}
		}
	}
	for parser.Reset(text); parser.NextExpression(); {
		visit(parser.Expression())
	}
	return append(out, text[copied:]...)
}

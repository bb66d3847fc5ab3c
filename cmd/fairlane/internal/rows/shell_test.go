package rows

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// load returns the payloads, one per line, followed by the warnings or the error.
func load(in string, o Options) string {
	var out []string
	o.Warn = func(text string) { out = append(out, "warning: "+text) }
	err := Read(strings.NewReader(in), o, func(r Row) error {
		out = append(out, string(r.Payload)+strings.Join(r.Fields, ""))
		return nil
	})
	if err != nil {
		return "error: " + err.Error()
	}
	return strings.Join(out, "\n")
}

func TestListLosesNoEntry(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"Makefile", "docs", "photos"} {
		if err := os.Mkdir(name, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, list := range []string{
		"IMG_0001.jpg IMG_0002.jpg", "cat.png dog.jpeg", "report.parquet sales.parquet", "./photos/cat ./photos/dog", "/var/log /tmp", `C:\in\a C:\in\b`,
		"in/cat in/dog", ". ./a", "Makefile docs", "photos photos/cat.png", "file.txt main.go",
		"example.org example.com", "db.internal cache.internal", "web1 web2", "web-01 db-01", "db-primary db-replica", "10.0.0.1 10.0.0.2", "host1 host2",
		"SKU-1001 SKU-1002", "cus_NffrFeUfNV2Hib cus_Pq7Lm2xZkT9aQe", "i-0abc123 i-0def456", "a1b2c3d 9f86d08", "B08N5WRWNW B07XJ8C8F5", "41 42",
		"e4f1c2d0-5b6a-4c7d-8e9f-0a1b2c3d4e5f 17b8c9d0-5b6a-4c7d-8e9f-0a1b2c3d4e5f", "01ARZ3NDEKTSV4RRFFQ69G5FAV 01BX5ZZKBKACTAV9WEVGEMMVRZ",
	} {
		in := strings.ReplaceAll(list, " ", "\n") + "\n"
		if got := load(in, Options{Name: "-"}); !strings.HasPrefix(got, "error: ") || !strings.Contains(got, "--format lines") {
			t.Errorf("%s: %s", list, got)
		}
		first, second, _ := strings.Cut(list, " ")
		if got := load(in, Options{Format: "lines"}); got != fmt.Sprintf("%q\n%q", first, second) {
			t.Errorf("%s as lines: %s", list, got)
		}
	}
}

func TestOneColumnWithAHeader(t *testing.T) {
	for _, table := range []string{
		"prompt fox", "user_id user_123", "order-id order-7", "file.name cat.png", "image.path ./in/cat.png", "host.name example.org", "url https://example.org/a",
		"sha256 9f86d081", "crc32 1a2b3c4d", "Sepal.Length 5.1", "user.email ana@example.org", "address1 12a", "col1 val1", "s3_key in/a_1.png", "名前 猫",
		"price/unit 3", "City/State Austin/TX", "sales_2024 100", "iso3166 DE", "ipv4 10.0.0.1", "isbn13 9780306406157", "q1 3", "meta.source example.org",
		"test_case test_login", "order-no order-17", "sample_label sample_1",
	} {
		name, value, _ := strings.Cut(table, " ")
		want := fmt.Sprintf("{%q:%q}", name, value)
		file, piped := load(name+"\n"+value+"\n", Options{Name: "in.csv"}), load(name+"\n"+value+"\n", Options{Name: "-"})
		if file != want || !strings.HasPrefix(piped, want) {
			t.Errorf("%s: %s, and from a pipe %s", table, file, piped)
		}
	}
}

func TestTablesOfOtherTools(t *testing.T) {
	const index = "\nwarning: column 1 has no name, so its row numbers are left out of the payloads. To keep them, name it in the header"
	types := func(list string) Options {
		o := Options{Types: map[string]string{}}
		for entry := range strings.FieldsSeq(list) {
			name, kind, _ := strings.Cut(entry, "=")
			o.Types[name] = kind
		}
		return o
	}
	for _, c := range []struct {
		in   string
		o    Options
		want string // the whole output, or a part of an error or a warning that ends in "..."
	}{
		{"ana\nben\n", Options{}, `warning: line 1: "ana" is taken as the column name...`},
		{"img.fn\ncat.png\n", Options{Name: "in.csv"}, `{"img.fn":"cat.png"}` + "\nwarning: line 1..."},
		{"ana\nben\n", Options{HeaderLine: 1}, `{"ana":"ben"}`},
		{"web1\nweb2\n", Options{HeaderLine: 1}, `{"web1":"web2"}`},
		{"a.jpg,cat\nb.jpg,dog\n", Options{}, `error: line 1: "a.jpg" looks like a value...`},
		{"h1,h2\nv1,v2\n", Options{}, `{"h1":"v1","h2":"v2"}`},

		{"\uFEFF# a, \"b\"\t;\r\n\r\n {\"c\r\n\uFEFFTotal\n\x1a", Options{Format: "lines"}, `"# a, \"b\"\u0009;"` + "\n" + `"{\"c"` + "\n" + `"Total"`},
		{"sep=,\nid\n", Options{Format: "lines", Columns: []string{"id"}, Fields: []string{"id"}}, `{"id":"sep=,"}sep=,` + "\n" + `{"id":"id"}id`},
		{"7\n", Options{Format: "lines", Columns: []string{"id"}, Types: map[string]string{"id": "int"}}, `{"id":7}`},
		{"7\n", Options{Format: "lines", Fields: []string{"id"}}, "error: with --format lines, name the column..."},
		{"a\n\ncaf\xe9\n", Options{Format: "lines"}, "error: line 3: the byte 0xE9..."},
		{strings.Repeat("x", 5<<20), Options{Format: "lines"}, "error: line 1: the row is too long..."},

		{",id,prompt\n0,007,fox\n5,008,owl\n", Options{}, `{"id":"007","prompt":"fox"}` + "\n" + `{"id":"008","prompt":"owl"}` + index},
		{",a,b\n0,x,y\n", Options{}, `{"a":"x","b":"y"}` + index},
		{"\"\";\"w\"\n\"1\";640\n", types("w=int"), `{"w":640}` + index},
		{"\"w\"\t\"p\"\n\"1\"\t640\t\"fox\"\n", Options{}, `{"w":"640","p":"fox"}` + index},
		{"\"w\"\t\"p\"\n\"1\"\t640\t\"fox\"\n\"2\"\t512\n", Options{}, "error: line 3: expected a row number and 2 cells..."},
		{"\"id\",\"p\"\n\"1\",\"fox\"\n", Options{}, `{"id":"1","p":"fox"}`},
		{"id,p\n1,a fox, at night\n", Options{}, "error: line 2: the row has 3 cells..."},
		{",mpg\nMazda RX4,21\n", Options{}, "error: line 2: column 1 has a value but no name..."},

		{"a\tb\n1\t5\" nail\n2\t\"Hi\" she said\n3\tsay \"hi\"\r\n", Options{}, `{"a":"1","b":"5\" nail"}` + "\n" + `{"a":"2","b":"\"Hi\" she said"}` + "\n" + `{"a":"3","b":"say \"hi\""}`},
		{"a\tb\n1\t\"Hi\"\n2\t\"x\ty\n\"\"z\"\n", Options{}, `{"a":"1","b":"Hi"}` + "\n" + `{"a":"2","b":"x\u0009y\n\"z"}`},
		{"a\tb\n1\t\"Hi\"\n2\t\"x\n", Options{Format: "plain-tsv"}, `{"a":"1","b":"\"Hi\""}` + "\n" + `{"a":"2","b":"\"x"}`},
		{"a\tb\n1\t\"Hi\"\n2\t5\" nail\n", Options{}, "--format plain-tsv..."},
		{"a\tb\n1\t\"Hi\n", Options{}, "--format plain-tsv..."},
		{"a\tb\n1\t5\" nail\n\n2\t\"Hi\"\n", Options{}, "error: line 4: a cell is in quotes, but on line 2 a quote is plain text..."},

		{"w,s,d,t,id\n640, 7.50,TRUE,\"[1, \"\"a\"\"]\",007\n", types("w=int s=float d=bool t=json"), `{"w":640,"s":7.5,"d":true,"t":[1,"a"],"id":"007"}`},
		{"w,s,id\n-007.0,1e-04,x\n+12345678901234567891,.5,x\n,NA,NA\n", types("w=int s=float id=string"),
			`{"w":-7,"s":0.0001,"id":"x"}` + "\n" + `{"w":12345678901234567891,"s":0.5,"id":"x"}` + "\n" + `{"w":null,"s":null,"id":"NA"}`},
		{"w;x\n1.000;a\n", types("w=int"), `error: line 2: the column "w" has "1.000": expected a whole number...`},
		{"w;x\n7,5;a\n", types("w=float"), "with a decimal point..."},
		{"w\ninf\n", types("w=float"), "expected a finite number..."},
		{"w\nmaybe\n", types("w=bool"), "expected true..."},
		{"w\n['a']\n", types("w=json"), "expected JSON..."},
		{"w\n1\n", types("width=int"), `error: --types: there is no column "width"...`},
		{"w\n1\n", types("w=number"), "expected int, float..."},
		{"{}\n{}\n", types("w=int"), "apply only to CSV and TSV..."},
	} {
		got := load(c.in, c.o)
		if part, partial := strings.CutSuffix(c.want, "..."); got != c.want && (!partial || !strings.Contains(got, part)) {
			t.Errorf("%.80q: got %s\nwant %s", c.in, got, c.want)
		}
	}
}

package admin

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

func TestIndentJSON(t *testing.T) {
	t.Parallel()
	for _, text := range []string{`1e400`, `{}`, `{"b": ["]", "[", "{", {}, [], [1]], "a": {"[": "\n"}, "b": 1.0}`} {
		var want bytes.Buffer
		if err := json.Indent(&want, []byte(text), "", "  "); err != nil {
			t.Fatal(err)
		}
		if got := indentJSON([]byte(" " + text + "\n\n")); got != want.String() {
			t.Errorf("got\n%s\nwant\n%s", got, &want)
		}
	}
}

func TestLargePartsAreCut(t *testing.T) {
	t.Parallel()
	text := `"` + strings.Repeat("é", maxShownBytes) + `"`
	d := Detail{Headers: []byte(text), Payload: Payload{Type: "json", Size: 5 << 20}}
	parts := d.MessageParts()
	if len(parts) != 2 || parts[0].Text != text[:maxShownBytes-1]+"�" || parts[1].Text != "" {
		t.Fatalf("%.100v", parts)
	}
	for _, part := range parts {
		if !strings.Contains(part.Note, "too large to be shown in full") {
			t.Errorf("%s: %q", part.Name, part.Note)
		}
	}
}

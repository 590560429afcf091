package admin

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
)

const (
	// maxShownBytes is the number of bytes of a payload, of headers or of properties that people get to see.
	maxShownBytes = 64 << 10
	// maxIndentLevels limits the indentation of JSON. Without a limit, the size of the text would grow with the square of the nesting.
	maxIndentLevels = 12
)

// MessagePart is the properties, the headers or the payload of an event, as text for people.
type MessagePart struct {
	Name string // properties, headers or payload
	Note string // such as the size, or that Text is only the beginning; may be empty
	Text string // indented JSON or a hex dump; not escaped for HTML or a terminal
}

// MessageParts returns the properties and the headers, if the event has any, and the payload. Each text has less than 2 MiB, whatever the
// size and the shape of the event.
func (d *Detail) MessageParts() (parts []MessagePart) {
	add := func(name string, content []byte, size int, format func([]byte) string, notes ...string) {
		if size > maxShownBytes {
			notes = append(notes, "too large to be shown in full; the command show prints more with --output json")
		}
		text := format(content[:min(len(content), maxShownBytes)])
		parts = append(parts, MessagePart{Name: name, Note: strings.Join(notes, ", "), Text: text})
	}
	if d.Properties != nil {
		add("properties", d.Properties, len(d.Properties), indentJSON)
	}
	if d.Headers != nil {
		add("headers", d.Headers, len(d.Headers), indentJSON)
	}
	notes := []string{fmt.Sprintf("%s, %d bytes", d.Payload.Type, d.Payload.Size)}
	if d.ContentType != nil {
		notes = append(notes, *d.ContentType)
	}
	if d.Payload.JSON != nil {
		add("payload", d.Payload.JSON, d.Payload.Size, indentJSON, notes...)
	} else {
		add("payload", d.Payload.Bytes, d.Payload.Size, hex.Dump, notes...)
	}
	return parts
}

// indentJSON adds line breaks and indentation. It changes neither the numbers nor the order of the keys. If text is only the beginning of a
// JSON value, it stays as it is.
func indentJSON(text []byte) string {
	var lines bytes.Buffer
	if err := json.Indent(&lines, text, "", ""); err != nil {
		return strings.ToValidUTF8(string(text), "�")
	}
	var indented strings.Builder
	level := 0
	for line := range bytes.Lines(bytes.TrimSpace(lines.Bytes())) {
		if line[0] == '}' || line[0] == ']' {
			level--
		}
		indented.WriteString(strings.Repeat("  ", min(level, maxIndentLevels)))
		indented.Write(line)
		if bytes.HasSuffix(line, []byte("{\n")) || bytes.HasSuffix(line, []byte("[\n")) {
			level++
		}
	}
	return indented.String()
}

// Package escape keeps control characters out of the program's output. Producers choose the values of events, and
// with control characters they could clear an operator's terminal, or set its clipboard.
package escape

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"unicode"
	"unicode/utf8"
)

// maxWriteSize limits the memory of a Write, whose output may be six times as large as its input.
const maxWriteSize = 64 << 10

// Writer replaces control characters, except line feeds and tabs, by text such as \u001b, and invalid UTF-8 by U+FFFD.
// Use it for JSON, too, because encoding/json does not escape U+007F to U+009F. The JSON keeps its meaning.
type Writer struct{ Out io.Writer }

// Write writes text, which must not end in the middle of a character.
func (w Writer) Write(text []byte) (int, error) {
	if utf8.Valid(text) && !bytes.ContainsFunc(text, needsEscape) {
		return w.Out.Write(text)
	}
	out := bufio.NewWriterSize(w.Out, min(6*len(text), maxWriteSize))
	for rest := text; len(rest) > 0; {
		r, size := utf8.DecodeRune(rest)
		rest = rest[size:]
		if needsEscape(r) {
			fmt.Fprintf(out, `\u%04x`, r)
		} else {
			_, _ = out.WriteRune(r) // Flush returns the error
		}
	}
	if err := out.Flush(); err != nil {
		return 0, err
	}
	return len(text), nil
}

func needsEscape(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }

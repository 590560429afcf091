package admin

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// errorSet contains the errors of events that probably have the same cause. Its methods ignore the case of letters, because Filter.Error
// does, too.
type errorSet struct {
	lowerCaseTexts []string // the errors, in lower case
	prefix, suffix string   // the beginning and the end that all errors have in common; the whole error if all are the same
	areDifferent   bool     // whether the set contains different errors
}

func newErrorSet(text string) errorSet {
	return errorSet{lowerCaseTexts: []string{strings.ToLower(text)}, prefix: text, suffix: text}
}

// add adds the errors of another set.
func (s *errorSet) add(other *errorSet) {
	s.areDifferent = s.areDifferent || other.areDifferent || s.lowerCaseTexts[0] != other.lowerCaseTexts[0]
	s.lowerCaseTexts = append(s.lowerCaseTexts, other.lowerCaseTexts...)
	if s.areDifferent {
		s.prefix, s.suffix = commonPrefix(s.prefix, other.prefix), commonSuffix(s.suffix, other.suffix)
	}
}

// String returns the text that the errors have in common, with "…" for the part that differs.
func (s *errorSet) String() string {
	switch {
	case s.prefix+s.suffix == "" && s.areDifferent:
		return "different errors"
	case s.prefix+s.suffix == "":
		return "the error was not saved"
	case s.areDifferent:
		return s.prefix + "…" + s.suffix
	}
	return s.prefix
}

// commonText returns a text that all errors contain. With this text as Filter.Error, a filter finds all of them.
func (s *errorSet) commonText() string {
	text := s.prefix
	if len(s.suffix) > len(text) {
		text = s.suffix
	}
	return strings.TrimSpace(text)
}

// anyContains reports whether one of the errors contains text.
func (s *errorSet) anyContains(text string) bool {
	text = strings.ToLower(text)
	for _, e := range s.lowerCaseTexts {
		if strings.Contains(e, text) {
			return true
		}
	}
	return false
}

// commonPrefix returns the beginning that a and b have in common, up to the last whole word. For "order 17" and "order 18", it returns
// "order ".
func commonPrefix(a, b string) string {
	end := 0
	for end < len(a) && b != "" {
		x, size := utf8.DecodeRuneInString(a[end:])
		y, sizeB := utf8.DecodeRuneInString(b)
		if unicode.ToLower(x) != unicode.ToLower(y) {
			break
		}
		end, b = end+size, b[sizeB:]
	}
	if next, _ := utf8.DecodeRuneInString(a[end:]); !isWordPart(next) {
		if next, _ = utf8.DecodeRuneInString(b); !isWordPart(next) {
			return a[:end]
		}
	}
	return strings.TrimRightFunc(a[:end], isWordPart)
}

// commonSuffix returns the end that a and b have in common, from the first whole word on. For "17 failed" and "27 failed", it returns
// " failed".
func commonSuffix(a, b string) string {
	begin := len(a)
	for begin > 0 && b != "" {
		x, size := utf8.DecodeLastRuneInString(a[:begin])
		y, sizeB := utf8.DecodeLastRuneInString(b)
		if unicode.ToLower(x) != unicode.ToLower(y) {
			break
		}
		begin, b = begin-size, b[:len(b)-sizeB]
	}
	if previous, _ := utf8.DecodeLastRuneInString(a[:begin]); !isWordPart(previous) {
		if previous, _ = utf8.DecodeLastRuneInString(b); !isWordPart(previous) {
			return a[begin:]
		}
	}
	return strings.TrimLeftFunc(a[begin:], isWordPart)
}

func isWordPart(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }

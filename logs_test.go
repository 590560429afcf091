package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// line describes a log line: its level, and its keys in the order of the code.
type line struct{ level, keys string }

// messageArgument contains the functions that log, and which of their arguments is the message.
var messageArgument = map[string]int{
	"Debug": 0, "Info": 0, "Warn": 0, "Error": 0, "Log": 2, "logFailure": 1, "CountEvents": 1, "CountFailure": 1, "Resolve": 1,
}

// packages are those that `outbox-relay run` consists of.
var packages = []string{
	".", "listener", "scanner", "publisher", "dispatcher", "internal/operations/command", "internal/config", "internal/operations/api", "internal/operations/admin",
	"event", "relay", "internal/tracing", "internal/operations/web",
}

// docs/logs.md has to list every message that these packages log, and no others.
func TestPageOfLogMessages(t *testing.T) {
	inCode := map[string]line{}
	for _, dir := range packages {
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil || len(files) == 0 {
			t.Fatalf("no files in %s: %v", dir, err)
		}
		for _, file := range files {
			if !strings.HasSuffix(file, "_test.go") {
				readLogging(t, file, inCode)
			}
		}
	}
	onPage := readPage(t)
	if len(inCode) < 30 {
		t.Errorf("only %d messages in the code", len(inCode))
	}
	for message, want := range inCode {
		if got, ok := onPage[message]; !ok {
			t.Errorf("the page lacks\n| %s | `%s` | %s | |", want.level, message, want.keys)
		} else if got.keys != want.keys || want.level != "" && got.level != want.level {
			t.Errorf("%q: the page says %+v, the code %+v", message, got, want)
		}
	}
	for message := range onPage {
		if _, ok := inCode[message]; !ok {
			t.Errorf("nothing logs %q", message)
		}
	}
}

func readPage(t *testing.T) map[string]line {
	text, err := os.ReadFile("docs/logs.md")
	if err != nil {
		t.Fatal(err)
	}
	lines := map[string]line{}
	row := regexp.MustCompile("(?m)^\\| ([a-z, ]+) \\| `([^|]+)` \\| ([a-z0-9_ ]*?) ?\\| .*\\|$")
	for _, found := range row.FindAllStringSubmatch(string(text), -1) {
		lines[found[2]] = line{found[1], found[3]}
	}
	return lines
}

func readLogging(t *testing.T, file string, lines map[string]line) {
	files := token.NewFileSet()
	tree, err := parser.ParseFile(files, file, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	var within string // the function
	ast.Inspect(tree, func(node ast.Node) bool {
		if f, ok := node.(*ast.FuncDecl); ok {
			within = f.Name.Name
		}
		call, ok := node.(*ast.CallExpr)
		if !ok {
			return true
		}
		method, ok := call.Fun.(*ast.SelectorExpr)
		if !ok || types.ExprString(method) == "http.Error" {
			return true
		}
		at, ok := messageArgument[method.Sel.Name]
		if !ok || len(call.Args) <= at || within == "logFailure" {
			return true
		}
		message := literal(call.Args[at])
		if message == "" {
			t.Errorf("%s: the message must be a literal", files.Position(call.Pos()))
			return true
		}
		var keys []string
		first := at + 1
		switch method.Sel.Name {
		case "logFailure": // its arguments before the keys are the cause and the event
			first, keys = at+3, ofEvent
		case "CountEvents": // its arguments before the keys are the cause and the number of events
			first, keys = at+3, []string{"events"}
		case "CountFailure": // its argument before the keys is the cause
			first, keys = at+2, []string{"failures"}
		}
		for i := first; i < len(call.Args); i += 2 {
			keys = append(slices.Clip(keys), literal(call.Args[i]))
		}
		said := line{level(method.Sel.Name, call), strings.Join(keys, " ")}
		before, ok := lines[message]
		switch {
		case ok && before.level != said.level:
			t.Errorf("%s: %q is logged elsewhere at another level", files.Position(call.Pos()), message)
		case ok && !contained(before.keys, said.keys) && !contained(said.keys, before.keys):
			t.Errorf("%s: %q is logged elsewhere with other keys", files.Position(call.Pos()), message)
		case len(said.keys) >= len(before.keys): // the other lacks some
			lines[message] = said
		}
		return true
	})
}

// ofEvent contains the keys that logFailure logs.
var ofEvent = strings.Fields("failures event_type error event_id aggregate_id ordering_key attempt outcome claim_id")

// level returns the level of a call, or "" if that is not a constant.
func level(method string, call *ast.CallExpr) string {
	if method == "Resolve" {
		return "info"
	}
	if messageArgument[method] == 0 {
		return strings.ToLower(method)
	}
	if constant, ok := call.Args[messageArgument[method]-1].(*ast.SelectorExpr); ok {
		return strings.ToLower(strings.TrimPrefix(constant.Sel.Name, "Level"))
	}
	return ""
}

// contained reports whether others contains all keys.
func contained(keys, others string) bool {
	for _, key := range strings.Fields(keys) {
		if !slices.Contains(strings.Fields(others), key) {
			return false
		}
	}
	return true
}

// literal returns the value of a string literal, or of several that are joined with +. It returns "" for other expressions.
func literal(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil && e.Kind == token.STRING {
			return text
		}
	case *ast.BinaryExpr:
		left, right := literal(e.X), literal(e.Y)
		if left != "" && right != "" {
			return left + right
		}
	}
	return ""
}

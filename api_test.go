package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Other modules can't import internal packages. So no exported declaration of a public package may name their types.
func TestPublicAPIHasNoInternalTypes(t *testing.T) {
	files, err := filepath.Glob("*/*.go")
	if err != nil || !slices.Contains(files, filepath.Join("relay", "relay.go")) {
		t.Fatalf("found the files %q: %v", files, err)
	}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		if names := internalNamesInAPI(t, file, nil); len(names) > 0 {
			t.Errorf("%s exports %q", file, names)
		}
	}

	const sample = `package p
		import ("m/internal/a"; b "m/internal/other")
		type T struct { F []a.Field; hidden a.Hidden; b.Embedded }
		type hidden struct{}
		func (hidden) M(a.Hidden) {}
		func (*T) M(func(a.Parameter)) { a.Hidden() }`
	if got, want := internalNamesInAPI(t, "sample.go", sample), []string{"Field", "Embedded", "Parameter"}; !slices.Equal(got, want) {
		t.Errorf("found %q in the sample, want %q", got, want)
	}
}

// internalNamesInAPI returns the names from internal packages in the exported declarations of a file. If source is nil, it reads the file.
func internalNamesInAPI(t *testing.T, file string, source any) (names []string) {
	tree, err := parser.ParseFile(token.NewFileSet(), file, source, 0)
	if err != nil {
		t.Fatal(err)
	}
	isInternal := map[string]bool{}
	for _, spec := range tree.Imports {
		name := path.Base(literal(spec.Path))
		if spec.Name != nil {
			name = spec.Name.Name
		}
		isInternal[name] = strings.Contains(spec.Path.Value, "/internal/")
	}
	ast.FileExports(tree)
	ast.Inspect(tree, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.BlockStmt:
			return false
		case *ast.FuncDecl:
			return node.Recv == nil || ast.IsExported(strings.TrimPrefix(types.ExprString(node.Recv.List[0].Type), "*"))
		case *ast.SelectorExpr:
			if isInternal[types.ExprString(node.X)] {
				names = append(names, node.Sel.Name)
			}
		}
		return true
	})
	return names
}

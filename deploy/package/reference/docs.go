package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// codeOrLink matches code in Markdown, or a link with its text and its target as submatches. Code comes first because it can look like a link.
var codeOrLink = regexp.MustCompile("(?s)```.*?```|`[^`]*`|" + `\[([^\[\]]*)\]\(([^)\s]+)\)`)

// shippedDocs returns the documentation and the files to which it links, by their paths in the repository. Folders and Go files are not
// shipped, so links to them become plain text. A link to a missing file is an error.
func shippedDocs(repository fs.FS) (map[string][]byte, error) {
	queue, err := fs.Glob(repository, "docs/*.md")
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{}
	var deadLinks []error
	for queue = append(queue, "README.md", "CHANGELOG.md", "LICENSE"); len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if _, done := files[name]; done {
			continue
		}
		if files[name], err = fs.ReadFile(repository, name); err != nil {
			return nil, err
		}
		if path.Ext(name) != ".md" {
			continue
		}
		files[name] = codeOrLink.ReplaceAllFunc(files[name], func(match []byte) []byte {
			parts := codeOrLink.FindSubmatch(match)
			target, _, _ := strings.Cut(string(parts[2]), "#")
			if target == "" || strings.Contains(target, ":") {
				return match
			}
			target = path.Join(path.Dir(name), target)
			switch info, err := fs.Stat(repository, target); {
			case err != nil:
				deadLinks = append(deadLinks, fmt.Errorf("%s has a dead link: %w", name, err))
			case info.IsDir() || path.Ext(target) == ".go":
				return parts[1]
			default:
				queue = append(queue, target)
			}
			return match
		})
	}
	return files, errors.Join(deadLinks...)
}

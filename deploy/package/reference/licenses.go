package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const ownModule = "github.com/outbox-relay/outbox-relay"

// licenseName matches the names of files with licenses, and with notices that a license requires to be passed on.
var licenseName = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|patents)([-_][a-z0-9]+)?(\.txt|\.md)?$`)

// module is a Go module, as `go list` describes it.
type module struct{ Path, Version, Dir string }

// thirdPartyLicenses returns the licenses of Go and of all modules that are linked into the program. A module without one is an error.
func thirdPartyLicenses() ([]byte, error) {
	folders, err := linkedFolders()
	if err != nil {
		return nil, err
	}
	out := bytes.NewBufferString("outbox-relay contains the following software, under these licenses.\n")
	for _, m := range slices.SortedFunc(maps.Keys(folders), func(a, b module) int { return strings.Compare(a.Path, b.Path) }) {
		texts, err := readLicenses(m, folders[m])
		if err != nil {
			return nil, err
		}
		title := m.Path + " " + m.Version
		if m.Path == "golang.org/x/sys" { // it has the same files as GOROOT, from which some distributions remove them
			title += ", and Go's runtime and standard library"
		}
		fmt.Fprintf(out, "\n======== %s\n%s", title, texts)
	}
	return out.Bytes(), nil
}

// linkedFolders returns, for each third-party module, the folders of its linked packages and their parents, relative to the module. A
// package that was copied from another project has its license in one of these.
func linkedFolders() (map[module][]string, error) {
	folders := map[module][]string{}
	for _, system := range []string{"linux", "darwin"} {
		cmd := exec.Command("go", "list", "-deps", "-json=Dir,Module", ownModule)
		cmd.Env, cmd.Stderr = append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0"), os.Stderr
		out, err := cmd.Output()
		if err != nil {
			return nil, fmt.Errorf("listing the packages for %s: %w", system, err)
		}
		for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
			var pkg struct {
				Dir    string
				Module module
			}
			if err := decoder.Decode(&pkg); err != nil {
				return nil, fmt.Errorf("reading the packages for %s: %w", system, err)
			}
			m := pkg.Module
			if m.Dir == "" || strings.HasPrefix(m.Path, ownModule) {
				continue
			}
			for dir := pkg.Dir; strings.HasPrefix(dir, m.Dir); dir = filepath.Dir(dir) {
				folders[m] = append(folders[m], "."+strings.TrimPrefix(dir, m.Dir))
			}
		}
	}
	return folders, nil
}

// readLicenses returns the license files in these folders of m, each after a line with its name.
func readLicenses(m module, folders []string) (texts []byte, err error) {
	for _, folder := range slices.Compact(slices.Sorted(slices.Values(folders))) {
		entries, err := os.ReadDir(filepath.Join(m.Dir, folder))
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			if entry.IsDir() || !licenseName.MatchString(entry.Name()) {
				continue
			}
			name := filepath.Join(folder, entry.Name())
			text, err := os.ReadFile(filepath.Join(m.Dir, name))
			if err != nil {
				return nil, err
			}
			texts = fmt.Appendf(texts, "\n-------- %s\n\n%s\n", name, bytes.TrimRight(text, "\n"))
		}
	}
	if texts == nil {
		return nil, fmt.Errorf("the module %s has no license file", m.Path)
	}
	return texts, nil
}

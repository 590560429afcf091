// Command image writes a container image of outbox-relay for Linux as an archive. The image contains only the program, its licenses and the
// certificates of public certificate authorities, and runs as an unprivileged user:
//
//	image PROGRAM LICENSES ARCHITECTURE VERSION COMMIT TIMESTAMP ARCHIVE
//
// TIMESTAMP is the date of the commit in seconds since 1970. The archive depends only on the arguments, the program and the versions in
// go.mod. It has the layout of OCI, and also the file manifest.json for versions of Docker before 25, which do not know that layout.
package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/partial"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// user is the numeric id of the user and of the group, because the image has no /etc/passwd. Kubernetes also needs a number to see that
// the user is not root.
const user = "65532:65532"

func main() {
	if len(os.Args) != 8 {
		fmt.Fprintln(os.Stderr, "usage: image PROGRAM LICENSES ARCHITECTURE VERSION COMMIT TIMESTAMP ARCHIVE")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5], os.Args[6], os.Args[7]); err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func run(program, licenseFile, architecture, version, commit, timestamp, archive string) error {
	seconds, err := strconv.ParseInt(timestamp, 10, 64)
	if err != nil {
		return fmt.Errorf("the timestamp must be a number: %w", err)
	}
	date := time.Unix(seconds, 0).UTC()
	binary, err := os.ReadFile(program) //nolint:gosec // scripts/release names the file
	if err != nil {
		return err
	}
	licenses, err := os.ReadFile(licenseFile) //nolint:gosec // scripts/release names the file
	if err != nil {
		return err
	}
	layer, err := newLayer(date, binary, licenses)
	if err != nil {
		return fmt.Errorf("making the layer: %w", err)
	}
	image, err := newImage(layer, architecture, version, commit, date)
	if err != nil {
		return fmt.Errorf("making the image: %w", err)
	}
	tag, _, _ := strings.Cut(version, "+") // the chart's appVersion
	files, err := archiveFiles(image, layer, architecture, "outbox-relay:"+tag)
	if err != nil {
		return fmt.Errorf("making the archive: %w", err)
	}
	return os.WriteFile(archive, writeTar(date, files), 0o644) //nolint:gosec // the archive is public
}

// file is a file in a tar archive.
type file struct {
	name    string
	mode    int64
	content []byte
}

// newLayer returns the only layer of the image.
func newLayer(date time.Time, binary, licenses []byte) (v1.Layer, error) {
	content := writeTar(date, []file{
		{"etc/ssl/certs/ca-certificates.crt", 0o644, certificates()},
		{"usr/bin/outbox-relay", 0o755, binary},
		{"usr/share/doc/outbox-relay/copyright", 0o644, licenses},
	})
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content)), nil },
		tarball.WithMediaType(types.OCILayer))
}

// certificates returns Mozilla's list of certificate authorities. It leaves out those that Mozilla trusts only for old certificates,
// because a PEM file can't express such a limit.
func certificates() []byte {
	out := []byte("# From certdata.txt of Mozilla's NSS, under the Mozilla Public License 2.0: https://mozilla.org/MPL/2.0/\n")
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return out
}

// newImage returns the image with its configuration.
func newImage(layer v1.Layer, architecture, version, commit string, date time.Time) (v1.Image, error) {
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err := mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: v1.Time{Time: date}}})
	if err != nil {
		return nil, err
	}
	config, err := image.ConfigFile()
	if err != nil {
		return nil, err
	}
	config = config.DeepCopy()
	config.OS, config.Architecture, config.Created = "linux", architecture, v1.Time{Time: date}
	config.Config = v1.Config{
		User:       user,
		Entrypoint: []string{"/usr/bin/outbox-relay"},
		Cmd:        []string{"run"},
		Labels: map[string]string{
			"org.opencontainers.image.title":    "outbox-relay",
			"org.opencontainers.image.version":  version,
			"org.opencontainers.image.revision": commit,
			"org.opencontainers.image.licenses": "MIT",
			"org.opencontainers.image.source":   "https://github.com/outbox-relay/outbox-relay",
		},
	}
	return mutate.ConfigFile(image, config)
}

// archiveFiles returns the files of the archive with the image. The parameter name is the image's name and tag.
func archiveFiles(image v1.Image, layer v1.Layer, architecture, name string) ([]file, error) {
	config, err := image.RawConfigFile()
	if err != nil {
		return nil, err
	}
	manifest, err := image.RawManifest()
	if err != nil {
		return nil, err
	}
	compressed, err := layer.Compressed()
	if err != nil {
		return nil, err
	}
	layerContent, err := io.ReadAll(compressed)
	if err != nil {
		return nil, err
	}
	var blobs []file
	for _, content := range [][]byte{config, manifest, layerContent} {
		hash, _, err := v1.SHA256(bytes.NewReader(content))
		if err != nil {
			return nil, err
		}
		blobs = append(blobs, file{"blobs/sha256/" + hash.Hex, 0o644, content})
	}
	descriptor, err := partial.Descriptor(image)
	if err != nil {
		return nil, err
	}
	descriptor.Platform = &v1.Platform{OS: "linux", Architecture: architecture}
	// containerd and Podman read the name from the first annotation, and other programs the tag from the second. Docker's image store looks for
	// the full name, with Docker Hub's host.
	descriptor.Annotations = map[string]string{"io.containerd.image.name": "docker.io/library/" + name, "org.opencontainers.image.ref.name": name}
	index, err := json.Marshal(v1.IndexManifest{
		SchemaVersion: 2, MediaType: types.OCIImageIndex, Manifests: []v1.Descriptor{*descriptor},
	})
	if err != nil {
		return nil, err
	}
	forDocker, err := json.Marshal(tarball.Manifest{{Config: blobs[0].name, RepoTags: []string{name}, Layers: []string{blobs[2].name}}})
	return append([]file{
		{"oci-layout", 0o644, []byte(`{"imageLayoutVersion":"1.0.0"}`)},
		{"index.json", 0o644, index},
		{"manifest.json", 0o644, forDocker},
	}, blobs...), err
}

// writeTar returns a tar archive with the files, which belong to root and have the given date.
func writeTar(date time.Time, files []file) []byte {
	var out bytes.Buffer
	archive := tar.NewWriter(&out)
	for _, f := range files {
		header := &tar.Header{Name: f.name, Mode: f.mode, Size: int64(len(f.content)), ModTime: date}
		// Neither call can fail: the header is valid, and the buffer takes all bytes.
		_ = archive.WriteHeader(header)
		_, _ = archive.Write(f.content)
	}
	_ = archive.Close()
	return out.Bytes()
}

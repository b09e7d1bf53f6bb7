package harness

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

// downloadPatience bounds the first run on a machine, which downloads up to 180 MB.
const downloadPatience = 4 * time.Minute

// FetchArtifacts returns a cache directory with the dependencies of a Maven project. The directory is filled under
// another name, so that it is complete if it exists.
func FetchArtifacts(ctx context.Context, name string, project []byte) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	cache = filepath.Join(cache, "trunkline-test")
	jars := filepath.Join(cache, fmt.Sprintf("%s-%08x", name, crc32.ChecksumIEEE(project)))
	if _, err := os.Stat(jars); err == nil {
		return jars, nil
	}
	maven, err := exec.LookPath("mvn")
	if err != nil {
		return "", errors.New("mvn is not installed; the tests need Maven 3.10 and JDK 25")
	}
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
	}
	fresh, err := os.MkdirTemp(cache, "fetching-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(fresh) }()
	pom := filepath.Join(fresh, "pom.xml")
	if err := os.WriteFile(pom, project, 0o644); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, downloadPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, maven, "-q", "-B", "-f", pom, "validate", "dependency:copy-dependencies", "-DoutputDirectory="+filepath.Join(fresh, "jars"))
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("mvn: %w\n%s", err, out)
	}
	if err := os.Rename(filepath.Join(fresh, "jars"), jars); err != nil {
		if _, there := os.Stat(jars); there != nil { // another process may have finished first
			return "", err
		}
	}
	return jars, nil
}

package broker

import (
	"github.com/trunkline-mq/trunkline/internal/sys"
)

const problemDevelopment = "development"

// PortableWarning is reported by a server that was built for macOS, or with the build tag "portable".
const PortableWarning = "this is the portable build, as used on macOS: it is for development, not for production"

// noteDevelopment reports why the server must not be used in production.
func (hc *HealthCheck) noteDevelopment(f *findings) {
	notes := findings{broker: f.broker}
	if sys.Portable {
		notes.add(problemDevelopment, false, []string{PortableWarning}, "run production servers on Linux")
	}
	f.health.Notes = append(f.health.Notes, notes.health.Problems...)
}

package broker

import (
	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

const problemDevelopment = "development"

// PortableWarning is reported by a server that was built for macOS, or with the build tag "portable".
const PortableWarning = "this is the portable build, as used on macOS: it is for development, not for production"

// EphemeralWarning is reported by a server that does not sync its data directory.
const EphemeralWarning = "the server runs with --ephemeral, which is for tests: nothing is written with fsync"

// noteDevelopment reports why the server must not be used in production.
func (hc *HealthCheck) noteDevelopment(f *findings) {
	notes := findings{broker: f.broker}
	if sys.Portable {
		notes.add(problemDevelopment, false, []string{PortableWarning}, "run production servers on Linux")
	}
	if hc.data.IsEphemeral() {
		notes.add(problemDevelopment, false, []string{EphemeralWarning}, "for data that must last, start a server without that flag")
	}
	f.health.Notes = append(f.health.Notes, notes.health.Problems...)
}

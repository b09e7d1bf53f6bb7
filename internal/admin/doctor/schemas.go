package doctor

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
)

// schemas reports whether the broker can use its schema registry, if it has one.
func (d *Report) schemas(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*Patience) // the server may wait for a registry that hangs
	defer cancel()
	registry, err := ask(ctx, d.source, request.CheckSchemas{})
	switch {
	case isNotSupported(err) || d.isForbidden("schemas", err):
	case err != nil:
		d.Fail("schemas", fixRetry, "check the schema registry: %v", err)
	case registry.Error != "":
		d.Warn("schemas", "check the registry, schemas.url and its login; see docs/guides/schemas.md", "the server cannot decode records: %s", registry.Error)
	case registry.Configured:
		d.OK("schemas", "the schema registry responds to the server")
	}
}

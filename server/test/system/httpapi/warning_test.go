package httpapi

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestStreamWarnsOfDeletedRecordsBeforeItsLimit(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	u.expect("POST /topics/a/records v0", "200 …", "POST /topics/a/records v1", "200 …", "POST /topics/a/trim?partition=0&before=1", "200 …")
	for range 30 { // the warning and the record are ready at the same time
		u.follow("GET /topics/a/records?from=0@0&limit=1").expect(`warning {"code":"OFFSET_OUT_OF_RANGE"…`, value("v1"), "EOF")
	}
}

package web

import (
	"mime"
	"net/http"
	"path"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// SendFile answers with a file of a bucket, which a browser only saves. It returns an error only if it has written
// nothing. A later failure leaves the answer shorter than its Content-Length, which clients report.
func SendFile(w http.ResponseWriter, r *http.Request, client *service.Client, wanted request.ReadFile) *errcode.Error {
	read := func(from int64) (answer.FilePart, error) {
		wanted.From = from
		part, err := service.Do(r.Context(), client, wanted)
		if err != nil {
			return part, err
		}
		return part, nil
	}
	hasBegun := false
	err := natsbucket.Download(read, func(part answer.FilePart) error {
		if !hasBegun {
			hasBegun = true
			w.Header().Set("Content-Type", "application/octet-stream")
			w.Header().Set("Content-Length", strconv.FormatInt(part.File.Bytes, 10))
			w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": path.Base(wanted.Name)}))
		}
		_, err := w.Write(part.Data)
		return err
	})
	if hasBegun {
		return nil
	}
	return errcode.From(err, errcode.StorageUnavailable)
}

package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// isMissing needs an error document, because the library reports every other 404 as a missing key too.
func isMissing(err error) bool {
	answer := minio.ToErrorResponse(err)
	return answer.Code == minio.NoSuchKey && hasDocument(answer)
}

func hasDocument(answer minio.ErrorResponse) bool { return answer.XMLName.Local != "" }

// explain names the cause of a failed request, and the key that may cure it. permission is what the request needs.
func (s *Store) explain(ctx context.Context, permission string, err error) error {
	answer, answered := errors.AsType[minio.ErrorResponse](err)
	if !answered {
		return s.explainUnanswered(ctx, err)
	}
	text := fmt.Sprintf("%s answers %s (%.300s)", s.endpoint, answer.Code, strings.TrimSuffix(answer.Message, "."))
	if !hasDocument(answer) && answer.StatusCode != 0 {
		text = fmt.Sprintf("%s answers %d %s", s.endpoint, answer.StatusCode, http.StatusText(answer.StatusCode))
	}
	if advice := s.advise(answer, permission); advice != "" {
		return fmt.Errorf("%w: %s; %s", objects.ErrDenied, text, advice)
	}
	return errors.New(text)
}

// advise returns what to do about a refusal, or "" if the answer is none.
func (s *Store) advise(answer minio.ErrorResponse, permission string) string {
	if !hasDocument(answer) {
		switch answer.StatusCode {
		case http.StatusMovedPermanently, http.StatusFound, http.StatusPermanentRedirect, http.StatusBadRequest,
			http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed:
			return "that is no answer of S3, so check the scheme, host and port of tier.endpoint"
		}
		return ""
	}
	switch answer.Code {
	case "NoSuchBucket", "InvalidBucketName":
		return fmt.Sprintf("create the bucket %s, or correct tier.url", s.bucket)
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken":
		return "check " + s.login
	case "RequestTimeTooSkewed":
		return "correct the clock of this machine"
	case "AuthorizationHeaderMalformed", "InvalidRegion", "PermanentRedirect", "IllegalLocationConstraintException":
		if answer.Region != "" && answer.Region != s.region {
			return fmt.Sprintf("set tier.region to %.64s", answer.Region)
		}
		return fmt.Sprintf("check tier.region, which is %s, and tier.endpoint", s.region)
	}
	if answer.StatusCode == http.StatusForbidden || answer.StatusCode == http.StatusUnauthorized {
		return fmt.Sprintf("check that the bucket %s of tier.url exists, and that %s allow %s there", s.bucket, s.login, permission)
	}
	return ""
}

func (s *Store) explainUnanswered(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if errors.Is(err, objects.ErrDenied) { // there are no credentials
		return err
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("%w: %s: %w; check tier.ca_file and tier.endpoint", objects.ErrDenied, s.endpoint, err)
	}
	return fmt.Errorf("no valid answer from %s (tier.endpoint): %w", s.endpoint, err)
}

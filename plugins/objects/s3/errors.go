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
	if answer.Code == "InvalidObjectState" {
		return fmt.Errorf("%w: %s; move it back to a storage class with direct reads, and correct the bucket's lifecycle rules", objects.ErrArchived, text)
	}
	if permission == putPermission && isFull(answer) {
		return fmt.Errorf("%w: %s", objects.ErrFull, text)
	}
	if advice := s.advise(answer, permission); advice != "" {
		return fmt.Errorf("%w: %s; %s", objects.ErrDenied, text, advice)
	}
	return errors.New(text)
}

const putPermission = "s3:PutObject"

// isFull recognises full disks and exceeded storage quotas. S3 has no code for them, so each service has its own.
func isFull(answer minio.ErrorResponse) bool {
	switch answer.StatusCode {
	case http.StatusInsufficientStorage:
		return true
	case http.StatusTooManyRequests, http.StatusServiceUnavailable: // such a quota limits the rate
		return false
	}
	return strings.Contains(answer.Code, "Quota")
}

// advise returns what to do about a refusal, or "" if the answer is none.
func (s *Store) advise(answer minio.ErrorResponse, permission string) string {
	if !hasDocument(answer) {
		switch answer.StatusCode {
		case http.StatusMovedPermanently, http.StatusFound, http.StatusPermanentRedirect, http.StatusBadRequest,
			http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed:
			return "that is not an S3 response, so check the scheme, host and port of tier.endpoint"
		}
		return ""
	}
	switch answer.Code {
	case "NoSuchBucket", "InvalidBucketName":
		return fmt.Sprintf("create the bucket %s, or correct tier.url", s.bucket)
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken":
		return "check " + s.login
	case "PathStyleDomainForbidden":
		return "set tier.addressing to virtual"
	case "RequestTimeTooSkewed":
		return "correct the clock of this machine"
	case "AuthorizationHeaderMalformed", "InvalidRegion", "PermanentRedirect", "IllegalLocationConstraintException":
		if answer.Region != "" && answer.Region != s.region {
			return fmt.Sprintf("set tier.region to %.64s", answer.Region)
		}
		return fmt.Sprintf("check tier.region, which is %s, and tier.endpoint", s.region)
	}
	if answer.StatusCode == http.StatusForbidden && strings.Contains(answer.Message, "kms:") {
		return fmt.Sprintf("check that %s allow kms:GenerateDataKey and kms:Decrypt for the bucket's KMS key", s.login)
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
	if errors.Is(err, errNoCredentials) {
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

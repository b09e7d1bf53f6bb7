package tlsconf

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testcert"
)

func TestValidityReportsExpiringAndExpired(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for _, test := range []struct {
		name                     string
		lifetime, left           time.Duration
		authority, ending, ended bool
	}{
		{"a year, a month left", 365 * day, 30 * day, false, false, false},
		{"a year, 20 days left", 365 * day, 20 * day, false, true, false},
		{"a day, a third left", day, day / 3, false, false, false},
		{"a day, an hour left", day, time.Hour, false, true, false},
		{"expired", day, -time.Hour, false, true, true},
		{"an expired authority may be unused", day, -time.Hour, true, true, false},
	} {
		v := Validity{From: now.Add(test.left - test.lifetime), To: now.Add(test.left), Authority: test.authority}
		if v.IsEnding(now) != test.ending || v.HasEnded(now) != test.ended {
			t.Errorf("%s: ending %t, ended %t", test.name, v.IsEnding(now), v.HasEnded(now))
		}
	}
}

func TestLoadSkipsByteOrderMarksAndUnusedCAs(t *testing.T) {
	ca := testcert.NewCA(t)
	own := ca.Issue(t, testcert.Options{CommonName: "own"})
	expired, err := os.ReadFile(ca.Issue(t, testcert.Options{CommonName: "old", NotAfter: time.Now().Add(-time.Hour)}).CertFile)
	if err != nil {
		t.Fatal(err)
	}
	const unreadable = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
	for path, prefix := range map[string]string{own.CertFile: "", own.KeyFile: "", ca.File: unreadable + string(expired)} {
		text, err := os.ReadFile(path)
		if err := errors.Join(err, os.WriteFile(path, append([]byte(prefix+"\ufeff"), text...), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	_, valid, err := Files{Cert: own.CertFile, Key: own.KeyFile, CA: ca.File}.Load()
	if err != nil || valid[1].IsEnding(time.Now()) {
		t.Errorf("%+v, %v", valid, err)
	}
}

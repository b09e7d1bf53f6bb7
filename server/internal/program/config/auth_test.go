package config

import (
	"strings"
	"testing"
)

func TestIncompleteAdminCredentialsAreRejected(t *testing.T) {
	for env, want := range map[string]string{
		"TRUNKLINE_AUTH_ADMIN=root":       "needs either",
		"TRUNKLINE_AUTH_ADMIN_PASSWORD=x": "auth.admin is missing",
		"TRUNKLINE_AUTH_ADMIN=root TRUNKLINE_AUTH_ADMIN_PASSWORD=x TRUNKLINE_AUTH_ADMIN_PASSWORD_FILE=f": "needs either",
		"TRUNKLINE_AUTH_ADMIN=$local TRUNKLINE_AUTH_ADMIN_PASSWORD=x":                                    "is not allowed",
		"TRUNKLINE_AUTH_ADMN=root TRUNKLINE_AUTH_ADMIN_PASS=x":                                           "did you mean TRUNKLINE_AUTH_ADMIN?",
	} {
		if _, err := open(nil, strings.Fields(env)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", env, err, want)
		}
	}
}

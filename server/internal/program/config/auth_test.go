package config

import (
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/auth/oidc"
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

func TestProvidersComeFromFileEnvironmentAndShownConfiguration(t *testing.T) {
	const list = `[{name: a, issuer: "https://a", audience: x, ca_file: ca.pem}, {name: b, issuer: "https://b", audience: [x, z], browser: false}]`
	ca, _ := filepath.Abs("ca.pem")
	want := []oidc.Provider{
		{Name: "a", Issuer: "https://a", Audience: oidc.List{"x"}, CAFile: ca},
		{Name: "b", Issuer: "https://b", Audience: oidc.List{"x", "z"}, Browser: new(false)},
	}
	check := func(file string, env ...string) Config {
		t.Helper()
		c, err := load(t, file, nil, env)
		if !reflect.DeepEqual(c.Auth.OIDC, want) || c.Auth.Plugin != AuthOIDC {
			t.Fatalf("%+v, %v", c.Auth, err)
		}
		return c
	}
	check("", "TRUNKLINE_AUTH_OIDC="+list)
	shown, err := Show([]string{"-c", check("auth: {oidc: " + list + "}").File}, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	check(shown)
}

func TestAuthPluginErrorsNameTheOptionAndHideSecrets(t *testing.T) {
	const corp = "oidc: [{name: corp, issuer: 'https://h', audience: a"
	for text, want := range map[string]string{
		"oidc: {name: corp}":                         "auth.oidc is not a list",
		"oidc: [{name: corp, issuer: 'https://h'}]":  "corp: audience is required",
		"oidc: [{name: corp, audience: 123}]":        "corp: audience 1: is not a text",
		"oidc: [{name: corp,\n issuer: 'http://h'}]": ":2: auth.oidc corp: issuer",
		corp + ",\n group_claim: g}]":                ":2: auth.oidc corp: unknown option group_claim",
		corp + ", client_secret: hunter2}]":          "unknown option client_secret",
		corp + ", jwks_url: 'https://a:hunter2@h'}]": "jwks_url",
		corp + ", browser: never}]":                  "browser expected type 'bool'",
		corp + "}], plugin: mine":                    "excludes auth.oidc",
		"plugin: mine":                               "no plugins.auth.mine",
		"plugin: oidc":                               "list the providers in auth.oidc",
		"session_max: 0s":                            "from 1s",
		"console_url: 'https://h/login/callback'":    "leave out any path",
		"console_url: 'https://a:hunter2@h'":         "https://HOST",

		corp + "}, {name: b, issuer: 'https://h', audience: b}]": "the same issuer",
	} {
		_, err := load(t, "auth: {"+text+"}", nil, nil)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

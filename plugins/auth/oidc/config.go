package oidc

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/trunkline-mq/trunkline/internal/config/oauthflow"
	"github.com/trunkline-mq/trunkline/plugins/auth"
)

// Provider is an item of the option auth.oidc. Its files are read at each use.
type Provider struct {
	Name     string `json:"name"`
	Issuer   string `json:"issuer"`
	Audience List   `json:"audience"` // a token needs one of them

	CAFile    string `json:"ca_file,omitempty"`    // empty: the system's CA certificates
	TokenFile string `json:"token_file,omitempty"` // a bearer token for the discovery document and the keys
	JWKSURL   string `json:"jwks_url,omitempty"`   // empty: from the discovery document

	AudienceClaim List   `json:"audience_claim,omitempty"` // names or dotted paths; empty: aud
	SubjectClaim  string `json:"subject_claim,omitempty"`  // a name or a dotted path; empty: sub
	GroupsClaim   string `json:"groups_claim,omitempty"`   // a name or a dotted path; empty: groups

	ClientID         string `json:"client_id,omitempty"`          // empty: the first audience
	ClientSecretFile string `json:"client_secret_file,omitempty"` // only for the console
	Scopes           List   `json:"scopes,omitempty"`             // in addition to openid; empty: profile and email
	Browser          *bool  `json:"browser,omitempty"`            // nil: true

	CLIClientID         string `json:"cli_client_id,omitempty"`          // empty: trunkline login uses ClientID
	CLIClientSecretFile string `json:"cli_client_secret_file,omitempty"` // every client can read this secret before its login
}

// List is a list of strings. In JSON, a single string needs no brackets.
type List []string

// UnmarshalJSON implements json.Unmarshaler.
func (l *List) UnmarshalJSON(text []byte) error {
	if len(text) > 0 && text[0] == '"' {
		*l = List{""}
		return json.Unmarshal(text, &(*l)[0])
	}
	return json.Unmarshal(text, (*[]string)(l))
}

// Check validates a configuration, without reading files or contacting providers.
func Check(providers []Provider) error {
	for i, p := range providers {
		if err := p.check(); err != nil {
			return fmt.Errorf("provider %q: %w", p.Name, err)
		}
		for _, earlier := range providers[:i] {
			if earlier.Name == p.Name {
				return fmt.Errorf("two providers have the name %q", p.Name)
			}
			if earlier.Issuer == p.Issuer {
				return fmt.Errorf("the providers %q and %q have the same issuer; use one provider with a list of audiences", earlier.Name, p.Name)
			}
		}
	}
	return nil
}

func (p Provider) check() error {
	if !auth.IsProviderName(p.Name) {
		return errors.New("name must have 1 to 64 letters, digits, dots, dashes or underscores, and begin with a letter or digit")
	}
	if p.Issuer == "" || strings.ContainsFunc(p.Issuer, unicode.IsControl) {
		return errors.New("issuer is required, and must equal the claim iss of the tokens")
	}
	needsDiscovery := p.JWKSURL == "" || p.Browser != nil && *p.Browser
	if err := p.checkIssuerURL(); err != nil && needsDiscovery {
		return fmt.Errorf("%w; any other issuer needs jwks_url, and excludes browser: true", err)
	}
	if slices.Contains(p.AudienceClaim, "") {
		return errors.New("audience_claim must name a claim, such as client_id")
	}
	if p.CLIClientSecretFile != "" && p.CLIClientID == "" {
		return errors.New("cli_client_secret_file needs cli_client_id")
	}
	if len(p.Audience) == 0 || slices.Contains(p.Audience, "") {
		return errors.New("audience is required, so that tokens for other services are refused")
	}
	if err := oauthflow.CheckURL(cmp.Or(p.JWKSURL, p.Issuer)); err != nil {
		return fmt.Errorf("jwks_url: %w", err)
	}
	return nil
}

// checkIssuerURL returns an error unless the issuer can have a discovery document.
func (p Provider) checkIssuerURL() error {
	if err := oauthflow.CheckURL(p.Issuer); err != nil {
		return fmt.Errorf("issuer: %w", err)
	}
	if strings.ContainsAny(p.Issuer, "?# ") || strings.HasSuffix(p.Issuer, oauthflow.DiscoveryPath) {
		return errors.New("issuer must equal the claim iss of the tokens, without a query, a fragment, spaces or " + oauthflow.DiscoveryPath)
	}
	return nil
}

// acceptsIDToken reports whether the ID tokens of a client have an accepted audience. Their claim aud is the client's id.
func (p Provider) acceptsIDToken(clientID string) bool {
	return slices.Contains(p.Audience, clientID) && slices.Contains(p.AudienceClaim, "aud")
}

func (p Provider) withDefaults() Provider {
	if len(p.AudienceClaim) == 0 {
		p.AudienceClaim = List{"aud"}
	}
	p.SubjectClaim = cmp.Or(p.SubjectClaim, "sub")
	p.GroupsClaim = cmp.Or(p.GroupsClaim, "groups")
	p.ClientID = cmp.Or(p.ClientID, p.Audience[0])
	p.Scopes = strings.Fields(cmp.Or(strings.Join(p.Scopes, " "), "profile email"))
	if !slices.Contains(p.Scopes, "openid") {
		p.Scopes = slices.Insert(p.Scopes, 0, "openid")
	}
	return p
}

func (p Provider) allowsBrowser() bool {
	return (p.Browser == nil || *p.Browser) && p.checkIssuerURL() == nil
}

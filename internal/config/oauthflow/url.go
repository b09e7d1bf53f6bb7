package oauthflow

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
)

// CheckURL returns an error unless a provider's URL uses HTTPS, or HTTP with a loopback address.
func CheckURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.User != nil {
		return errors.New("the URL is malformed or contains credentials; write https://HOST/PATH")
	}
	host := u.Hostname()
	isLoopback := strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
	if u.Scheme == "https" && host != "" || u.Scheme == "http" && isLoopback {
		return nil
	}
	return fmt.Errorf("%.200q must be an HTTPS URL; HTTP is accepted only for a loopback address", text)
}

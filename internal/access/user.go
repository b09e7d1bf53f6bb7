package access

// User is the stored form of a user.
type User struct {
	Name        string    `json:"name"`
	Admin       bool      `json:"admin,omitempty"`
	Password    *Password `json:"password,omitempty"`
	Token       string    `json:"token_sha256,omitempty"` // hexadecimal
	NKey        string    `json:"nkey,omitempty"`         // the public key
	Certificate string    `json:"certificate,omitempty"`  // a name in the client's certificate
	Quota       Quota     `json:"quota,omitzero"`
	Rules       []Rule    `json:"rules,omitempty"`
}

// Quota limits a user at each broker. 0 is no limit.
type Quota struct {
	BytesIn     int64 `json:"bytes_in,omitempty"` // per second
	BytesOut    int64 `json:"bytes_out,omitempty"`
	Connections int   `json:"connections,omitempty"`
}

// Password has the SCRAM verifiers of a password, as in RFC 5802.
type Password struct {
	Salt       []byte   `json:"salt"`
	Iterations int      `json:"iterations"`
	SHA256     Verifier `json:"sha256"`
	SHA512     Verifier `json:"sha512"`
}

// Verifier is what a server keeps of a password for one hash function.
type Verifier struct {
	StoredKey []byte `json:"stored_key"`
	ServerKey []byte `json:"server_key"`
}

// Credential identifies one way in which a user logs in. It changes when the secret is replaced.
type Credential struct {
	Method string // "password", "token", "nkey" or "certificate"
	ID     string
}

// Credentials returns the ways in which the user can log in.
func (u *User) Credentials() (all []Credential) {
	if u.Password != nil {
		all = append(all, Credential{"password", string(u.Password.Salt)})
	}
	for _, c := range []Credential{{"token", u.Token}, {"nkey", u.NKey}, {"certificate", u.Certificate}} {
		if c.ID != "" {
			all = append(all, c)
		}
	}
	return all
}

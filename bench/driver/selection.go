package driver

import (
	"fmt"
	"strings"
)

// Selection is a driver and how to configure its system.
type Selection struct {
	Driver  Driver
	Profile Profile
}

// String returns "driver:profile", as Parse takes it.
func (s Selection) String() string { return s.Driver.Name() + ":" + s.Profile.Name }

// Parse finds "driver" (its first profile), "driver:profile", or "driver:*" (all its profiles).
func Parse(spec string, known ...Driver) ([]Selection, error) {
	name, profile, given := strings.Cut(spec, ":")
	var names []string
	for _, d := range known {
		names = append(names, d.Name())
		if d.Name() != name {
			continue
		}
		if !given {
			return []Selection{{d, d.Profiles()[0]}}, nil
		}
		return profiles(d, profile)
	}
	return nil, fmt.Errorf("there is no driver %q: known are %s", name, strings.Join(names, ", "))
}

func profiles(d Driver, wanted string) ([]Selection, error) {
	var found []Selection
	var names []string
	for _, p := range d.Profiles() {
		names = append(names, p.Name)
		if wanted == "*" || wanted == p.Name {
			found = append(found, Selection{d, p})
		}
	}
	if found == nil {
		return nil, fmt.Errorf("driver %s has no profile %q: known are %s", d.Name(), wanted, strings.Join(names, ", "))
	}
	return found, nil
}

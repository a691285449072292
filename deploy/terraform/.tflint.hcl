# Only the bundled ruleset is used, because the one for AWS must be downloaded.
plugin "terraform" {
  enabled = true
  preset  = "all"
}

# The modules are small, and README.md describes their files.
rule "terraform_standard_module_structure" {
  enabled = false
}

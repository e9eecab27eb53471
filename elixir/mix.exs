defmodule Tsunagi.MixProject do
  use Mix.Project

  def project do
    [
      app: :tsunagi,
      name: "Tsunagi",
      version: "2.0.0",
      description: "Calls JavaScript functions, npm packages and Node.js services from Elixir.",
      elixir: "~> 1.14",
      deps: deps(Mix.env()),
      docs: &docs/0,
      package: [
        licenses: ["MIT"],
        links: links(source_url()),
        files: ["lib", "nodejs", "priv", "mix.exs", "README.md", "LICENSE"]
      ],
      elixirc_paths: elixirc_paths(Mix.env() in [:test, :docs] or Application.get_env(:tsunagi, :nodejs) == true),
      # The tests use system-wide installations of those libraries, and implement their protocols.
      prune_code_paths: Mix.env() != :test,
      consolidate_protocols: Mix.env() != :test
    ]
  end

  # There are no required dependencies. `:telemetry` and `Jason` are used if available. ExDoc has its own environment, so
  # that everything else works without Hex.
  defp deps(:docs), do: [{:ex_doc, "~> 0.40", only: :docs, runtime: false}]
  defp deps(_env), do: []

  defp docs do
    ref = "v#{Mix.Project.config()[:version]}"
    url = source_url()

    [
      main: "readme",
      extras: ["README.md"],
      source_url: url,
      source_url_pattern: url && "#{url}/blob/#{ref}/elixir/%{path}#L%{line}",
      groups_for_modules: [
        "JavaScript pool": ~r/^Tsunagi\.JS/,
        Cluster: ~r/^Tsunagi\./,
        "nodejs compatibility": ~r/^NodeJS/
      ]
    ]
  end

  # The publishing workflow supplies the repository name.
  defp source_url, do: if(repository = System.get_env("GITHUB_REPOSITORY"), do: "https://github.com/#{repository}")

  defp links(nil), do: %{}
  defp links(url), do: %{"GitHub" => url, "Manual" => "#{url}/tree/HEAD/docs/beam"}

  # The `nodejs` directory is also a standalone project, for libraries that depend on the `nodejs` package.
  defp elixirc_paths(true), do: ["lib", "nodejs/lib"]
  defp elixirc_paths(false), do: ["lib"]

  def application do
    [extra_applications: [:logger]]
  end
end

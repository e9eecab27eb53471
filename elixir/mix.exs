defmodule Tsunagi.MixProject do
  use Mix.Project

  def project do
    [
      app: :tsunagi,
      version: "1.0.0",
      description: "Calls JavaScript functions, npm packages and Node.js services from Elixir.",
      elixir: "~> 1.14",
      # There are no required dependencies. `:telemetry` and `Jason` are used if available.
      deps: [],
      package: [
        licenses: ["MIT"],
        links: links(System.get_env("GITHUB_REPOSITORY")),
        files: ["lib", "nodejs", "priv", "mix.exs", "README.md", "LICENSE"]
      ],
      elixirc_paths: elixirc_paths(Mix.env() == :test or Application.get_env(:tsunagi, :nodejs) == true),
      # The tests use system-wide installations of those libraries, and implement their protocols.
      prune_code_paths: Mix.env() != :test,
      consolidate_protocols: Mix.env() != :test
    ]
  end

  # The publishing workflow supplies the repository name.
  defp links(nil), do: %{}
  defp links(repository), do: %{"GitHub" => "https://github.com/#{repository}"}

  # The `nodejs` directory is also a standalone project, for libraries that depend on the `nodejs` package.
  defp elixirc_paths(true), do: ["lib", "nodejs/lib"]
  defp elixirc_paths(false), do: ["lib"]

  def application do
    [extra_applications: [:logger]]
  end
end
